"""Every signal that can kill a process has a name for messages."""

import signal

from funker.util.signal_names import signal_name


def test_every_signal_has_a_name():
    names = {number: signal_name(number) for number in range(1, signal.NSIG)}

    assert names[signal.SIGKILL] == "SIGKILL"
    assert names[40] == "signal 40"
    assert len(set(names.values())) == len(names)
