"""Leases: the leader tracks their deadlines, and every member can renew them."""
