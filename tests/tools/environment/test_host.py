"""Running commands on the development machine."""

import sys

import pytest

from dev.host import DevError, run


@pytest.mark.parametrize("length", [0, 3000, 100_000])
def test_an_error_keeps_both_ends_of_the_output(length):
    with pytest.raises(DevError, match=r"(?s)first line.*last line") as raised:
        run(sys.executable, "-c", "import sys; sys.exit(sys.stdin.read())", stdin=f"first line{'.' * length}last line")
    assert len(str(raised.value)) < 5000
