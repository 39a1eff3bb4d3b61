"""Reads this machine: the service, its settings, its data and its node. Changes nothing.

`setup`, a join, `status`, `restore` and `migrate` all ask here, so that they agree.
"""
