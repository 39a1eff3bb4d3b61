"""Upkeep of the store: compaction, the quota, free space on the disk, and the alarms about them."""
