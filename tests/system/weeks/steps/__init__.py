"""All steps, by name. To add one, write a function with `@step` in the module of its part."""

from tests.system.weeks.steps import (
    copies,
    destination,
    disk,
    files,
    images,
    links,
    names,
    operator,
    pages,
    postgres,
    process,
    upkeep,
)
from tests.system.weeks.steps.step import Step

PARTS = [
    [value for module in modules for value in vars(module).values() if isinstance(value, Step)]
    for modules in (
        (process,),
        (disk,),
        (pages, files, images, copies),
        (links,),
        (names,),
        (destination,),
        (operator,),
        (upkeep,),
        (postgres,),
    )
]
STEPS = {step.name: step for part in PARTS for step in part}
