"""Front ends: nodes whose log is in PostgreSQL, as the members of a cluster."""
