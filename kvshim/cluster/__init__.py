"""What members decide and do together: proposals, reads, leases, roles, repairs and status.

It may import `store` and the foundations.
"""
