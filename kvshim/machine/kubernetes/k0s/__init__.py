"""k0s: its settings, and the steps that move it to kvshim."""
