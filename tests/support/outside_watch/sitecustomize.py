"""Reports the calls of a serving node that would stop it if their share hung.

Python imports a module of this name at start if its folder is on `PYTHONPATH`. Only the threads of
`BlockingCalls` and `Reread` may touch the folder that `OUTSIDE_WATCH` names, and only `spawner` may
start a process. The stacks of others are appended to that name with the suffix `.offenders`.
"""

import os
import ssl
import sys
import threading
import traceback

SHARE = os.environ["OUTSIDE_WATCH"]
MAY_HANG = ("blocking_calls.py", "reread.py")
SERVING_INTERVAL = 0.001
"""A serving node has this switch interval."""


def report():
    with open(f"{SHARE}.offenders", "a") as file:
        file.write("".join(traceback.format_stack()[-12:]) + "\n")


def check(arguments):
    paths = (os.fsdecode(each) for each in arguments if isinstance(each, str | os.PathLike))
    is_outside = any(f"{path}/".startswith(f"{SHARE}/") for path in paths)
    if is_outside and sys.getswitchinterval() <= SERVING_INTERVAL:
        files = (frame.filename for frame in traceback.extract_stack())
        entry = next(file for file in files if file != threading.__file__)
        if not entry.endswith(MAY_HANG):
            report()


def audit(event, arguments):
    if event == "open" or event.startswith("os."):
        check(arguments)
    elif event == "subprocess.Popen" and threading.current_thread().name != "spawner":
        report()


def watch(owner, name):
    function = getattr(owner, name)

    def watched(*arguments, **keywords):
        check([*arguments, *keywords.values()])
        return function(*arguments, **keywords)

    setattr(owner, name, watched)


sys.addaudithook(audit)
import shutil  # noqa: E402, F401  # it compares the functions of `os` when it loads

for unaudited in ("stat", "lstat", "access", "readlink", "statvfs"):
    watch(os, unaudited)
for unaudited in ("load_cert_chain", "load_verify_locations"):
    watch(ssl.SSLContext, unaudited)
