"""Reading the time of the steps that change no file from each builder's output."""

from benchmarks.builds import steps_without_files_s

BUILDKIT = """\
#5 [2/4] RUN make
#5 DONE 9.0s
#6 [tools 3/4] WORKDIR /app
#7 [4/4] COPY . .
#7 DONE 3.0s
#6 DONE 0.25s
#8 [4/4] WORKDIR /tmp
#8 CACHED
#9 exporting to image
#9 DONE 2.0s
"""


def test_only_the_steps_that_change_no_file_are_counted():
    steps = ["FROM x", "ENV A=1", "RUN make", "COPY . .", "LABEL a=b"]
    timeline = [(2.0**n, f"  step {n + 1}/5: {step}") for n, step in enumerate(steps)]
    assert steps_without_files_s([*timeline, (20.0, "")], "buildx v1") == 2 + 4
    assert steps_without_files_s(timeline, BUILDKIT) == 0.25
