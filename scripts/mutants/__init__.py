"""Plants small bugs in a copy of the core, and reports those that its tests do not catch.

`changes` finds and samples the mutants, `trial` judges them, and `plugin` runs inside pytest.

Neither mutmut 3.10 nor Cosmic Ray 8.9 draws a sample from a seed, and all mutants would take hours.
mutmut also skips properties and other decorated functions. Cosmic Ray counts a timeout in wall
time as a catch, so its result depends on the machine's load.
"""
