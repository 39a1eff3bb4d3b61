"""Makes a new data directory from another datastore, and checks that no write is left behind."""
