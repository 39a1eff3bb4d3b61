"""Two voters, of which the backup destination lets one continue alone (docs/adr/0052)."""
