"""The commands that back up, restore, import and export data."""
