"""The shipped alerts and dashboard."""

import json
from pathlib import Path

ROOT = Path(__file__).parents[3]
MONITORING = ROOT / "deploy" / "monitoring"
ALERTS = MONITORING / "kvshim-alerts.yml"
DASHBOARD = json.loads((MONITORING / "kvshim-dashboard.json").read_text())
