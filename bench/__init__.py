"""Benchmarks that compare kvshim with etcd. Run `python -m bench` from the repository root.

Both servers get the same load from the same generator, in alternating runs. A busy machine then
affects both equally, so the ratios of a run are more meaningful than its absolute figures.

`goals` lists the figures and their goals, and `measure` has one file per subject. `trial` is the
context of one measurement, `runner` alternates between the servers, `figures` computes medians and
verdicts, and `report` displays them. `ha` is a separate command.
"""
