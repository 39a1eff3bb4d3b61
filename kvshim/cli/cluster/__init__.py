"""The commands that show or change a running cluster."""
