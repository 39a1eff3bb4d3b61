"""All steps, by name. To add one, write a function with `@step` in the module of its part."""

from tests.system.weeks.steps import (
    damage,
    destination,
    disk,
    links,
    operator,
    postgres,
    process,
    upkeep,
)
from tests.system.weeks.steps.step import Step

PARTS = [
    [value for value in vars(module).values() if isinstance(value, Step)]
    for module in (process, disk, damage, links, destination, operator, upkeep, postgres)
]
STEPS = {step.name: step for part in PARTS for step in part}
