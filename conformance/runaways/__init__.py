"""Runaway controllers fill the store under a real control plane."""
