"""`kvshim setup`, and the part of `kvshim join` that follows it.

docs/design/machine.md has the reasons.
"""
