"""`kvshim restore` of backups: the choice, the preview, and the guided procedure.

docs/design/machine.md has the reasons.
"""
