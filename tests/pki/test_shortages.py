"""Joining and renewal work again after a passing shortage."""

import asyncio
import errno
from unittest.mock import Mock

import pytest

from kvshim.base.threads import start_pool
from kvshim.logs import LogEvent
from kvshim.pki.certificates import PkiError
from kvshim.pki.child import run_child
from tests.pki.cluster import YEAR, cluster_of_one

NO_DESCRIPTOR = OSError(errno.EMFILE, "Too many open files")
SHORTAGES = {
    "processes": ("subprocess.Popen", OSError(errno.EAGAIN, "Resource temporarily unavailable")),
    "descriptors": ("os.pipe", NO_DESCRIPTOR),
}


def always_in_child(operation, *arguments):
    return run_child(operation.__name__, arguments)


@pytest.mark.parametrize(("function", "error"), SHORTAGES.values(), ids=SHORTAGES)
async def test_tokens_and_renewal_work_after_a_shortage(tmp_path, monkeypatch, function, error):
    async with cluster_of_one(tmp_path) as first:
        first.shared.now += 0.7 * YEAR
        with monkeypatch.context() as shortage:
            shortage.setattr("kvshim.cluster.joining.child_queue.in_child", always_in_child)
            shortage.setattr("kvshim.cluster.joining.certificates.in_child", always_in_child)
            shortage.setattr(function, Mock(side_effect=error))
            with pytest.raises(PkiError):
                await first.admission.make_token()
            await first.keeper.step()
        assert LogEvent.CERTIFICATE_NOT_RENEWED in first.lines.text

        await asyncio.wait_for(first.admission.make_token(), 60)
        await first.keeper.step()

        assert LogEvent.CERTIFICATE_RENEWED in first.lines.text


async def test_tokens_and_renewal_need_no_new_thread(tmp_path, monkeypatch):
    asyncio.get_running_loop().set_default_executor(start_pool(2, "worker"))  # as a node does
    async with cluster_of_one(tmp_path) as first:
        first.shared.now += 0.7 * YEAR
        with monkeypatch.context() as shortage:
            shortage.setattr("threading.Thread.start", Mock(side_effect=RuntimeError))
            await first.admission.make_token()
            await first.keeper.step()
        assert LogEvent.CERTIFICATE_RENEWED in first.lines.text


async def test_renewed_member_certificate_is_loaded_after_a_failed_load(tmp_path, monkeypatch):
    async with cluster_of_one(tmp_path) as first:
        old = first.pki.certificate()
        first.shared.now += 0.7 * YEAR
        with monkeypatch.context() as shortage:
            shortage.setattr("ssl.SSLContext.load_cert_chain", Mock(side_effect=NO_DESCRIPTOR))
            await first.keeper.step()

        await first.keeper.step()

        assert LogEvent.CERTIFICATE_RENEWED in first.lines.text
        assert first.tls.certificate == first.pki.certificate() != old
