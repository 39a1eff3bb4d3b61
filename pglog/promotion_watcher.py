"""The thread "pglog-promotion": notices a promotion while the old primary keeps running."""

import threading

from pglog.database import Database


class PromotionWatcher:
    """Probes all addresses of the database every `seconds`."""

    def __init__(self, database: Database, seconds: float) -> None:
        self._database = database
        self._seconds = seconds
        self._stopping = threading.Event()

    def start(self) -> None:
        """Start the thread."""
        threading.Thread(target=self._run, name="pglog-promotion", daemon=True).start()

    def stop(self) -> None:
        """Stop the thread without waiting for it, since it only reads."""
        self._stopping.set()

    def _run(self) -> None:
        while not self._stopping.wait(self._seconds):
            self._database.servers.probe_all()
