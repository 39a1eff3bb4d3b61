"""Two voters, of which the backup destination lets one continue alone.

docs/design/members.md has the reasons.
"""
