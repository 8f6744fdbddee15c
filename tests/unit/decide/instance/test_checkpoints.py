"""When the checkpoints before a switchover end."""

import pytest

from matriarch.decide.instance.checkpoints import next_step


@pytest.mark.parametrize(
    ("durations", "expected"),
    [
        pytest.param([0.2], "stop", id="an ordinary switchover"),
        pytest.param([500], "repeat", id="many dirty pages"),
        pytest.param([500, 80, 13], "repeat", id="still getting faster"),
        pytest.param([500, 80, 13, 2], "stop", id="few pages left"),
        pytest.param([9, 10], "stop", id="a slow disk that suffices"),
        pytest.param([90, 40, 39], "abort", id="clients outpace the disk"),
    ],
)
def test_checkpoints_are_repeated_while_they_shorten_the_shutdown(durations, expected):
    assert next_step(durations, stop_wait=15) == expected
