"""`kvshim restore` of backups: the choice, the preview, and the guided procedure (ADR 0075)."""
