"""Prometheus evaluates the dashboard's figures, and their thresholds must give the true colour."""

import shutil
import subprocess

import pytest
import yaml

from tests.system.deploy.monitoring import DASHBOARD

HOUR, DAY = 3600, 86400
NOW = 10 * HOUR
FIGURES = [panel for panel in DASHBOARD["panels"] if panel["type"] == "stat"]
VERIFIED = "kvshim_backup_last_verified_timestamp_seconds"
IN_USE = "etcd_mvcc_db_total_size_in_use_in_bytes"
EXPIRES = "kvshim_certificate_expiration_timestamp_seconds"

DOWN = {"up": 0}
HEALTHY = {
    "up": 1,
    "etcd_server_has_leader": 1,
    "etcd_server_quota_backend_bytes": 1000,
    VERIFIED: NOW - HOUR,
    IN_USE: 100,
    EXPIRES: NOW + 90 * DAY,
}
LARGE = HEALTHY | {VERIFIED: NOW - 5 * HOUR, "kvshim_backup_copy_interval_seconds": 6 * HOUR}
NEGLECTED = HEALTHY | {VERIFIED: 0, IN_USE: 850, EXPIRES: NOW + 7 * DAY}
BROKEN = HEALTHY | {
    "etcd_server_has_leader": 0,
    "etcd_debugging_server_alarms": 1,
    VERIFIED: NOW - 4 * HOUR,
    IN_USE: 1000,
    EXPIRES: NOW - HOUR,
}
CLUSTERS = [
    ([LARGE], "green green green green green green"),
    ([HEALTHY] * 3, "green green green green green green"),
    ([NEGLECTED, NEGLECTED, DOWN], "orange orange green orange orange orange"),
    ([BROKEN, DOWN, DOWN], "red red red red red red"),
    ([DOWN] * 3, "red red text orange text text"),
]


def colour_query(panel):
    """Grafana takes the last threshold that the value reaches, and the first without a value."""
    (target,) = panel["targets"]
    base, *steps = panel["fieldConfig"]["defaults"]["thresholds"]["steps"]
    cases = [(f"count(({target['expr']}) >= {step['value']})", step) for step in reversed(steps)]
    return " or on() ".join(
        f'label_replace({query}, "colour", "{step["color"]}", "", "")'
        for query, step in (*cases, ("vector(1)", base))
    )


def scenario(members, colours):
    return {
        "interval": f"{NOW}s",
        "input_series": [
            {"series": f'{name}{{job="$job",instance="{number}"}}', "values": f"_ {value}"}
            for number, member in enumerate(members)
            for name, value in member.items()
        ],
        "promql_expr_test": [
            {
                "expr": colour_query(panel),
                "eval_time": f"{NOW}s",
                "exp_samples": [{"labels": f'{{colour="{colour}"}}', "value": 1}],
            }
            for panel, colour in zip(FIGURES, colours.split(), strict=True)
        ],
    }


@pytest.mark.skipif(shutil.which("promtool") is None, reason="needs promtool")
def test_dashboard_colours_match_the_health_of_the_cluster(tmp_path):
    tests = {"evaluation_interval": "1h", "tests": [scenario(*each) for each in CLUSTERS]}
    (file := tmp_path / "colours.yml").write_text(yaml.safe_dump(tests))
    command = ["promtool", "test", "rules", file]
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stdout + done.stderr


def test_dashboard_figures_do_not_keep_a_value_from_before_an_outage():
    assert [panel["title"] for panel in FIGURES if not panel["targets"][0].get("instant")] == []
