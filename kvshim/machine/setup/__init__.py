"""`kvshim setup`, and the part of `kvshim join` that follows it (ADR 0072)."""
