"""The mailbox keeps the order of its input, and loses no wake-up."""

from raft.mailbox import Mailbox
from raft.options import NodeOptions


def test_mailbox_is_not_empty_until_the_woken_thread_takes_the_input():
    """The event loop would otherwise process a later forward first, and the earlier one is lost."""
    mailbox = Mailbox(NodeOptions())
    mailbox.propose(b"a")
    mailbox.wait(60)
    assert not mailbox.empty
    assert mailbox.take() == [b"a"]
    assert mailbox.empty


def test_wait_returns_at_once_after_a_wake_and_while_input_is_left():
    mailbox = Mailbox(NodeOptions(batch_entries_max=1))
    mailbox.wake()
    mailbox.wake()
    mailbox.wait(3600)
    mailbox.propose(b"a")
    mailbox.propose(b"b")
    for command in (b"a", b"b"):
        mailbox.wait(3600)
        assert mailbox.take() == [command]


def test_more_gathered_commands_than_a_batch_are_left_to_the_thread():
    mailbox = Mailbox(NodeOptions(batch_entries_max=1))
    mailbox.gather(b"a")
    mailbox.gather(b"b")
    assert mailbox.take_gathered() == []
    assert mailbox.take() == [b"a"]
