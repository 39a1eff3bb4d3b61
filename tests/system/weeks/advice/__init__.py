"""An operator who knows only what kvshim has printed. `operator.py` is the way in."""
