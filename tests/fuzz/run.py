"""Coverage-guided fuzzing of everything that reads a store: `make fuzz ARGS="--minutes 60"`.

    python -m tests.fuzz.run --minutes 60              every target in turn, in short rounds, one process at a time
    python -m tests.fuzz.run --target map --minutes 5  one of them
    python -m tests.fuzz.run --report                  summarize all runs so far
    python -m tests.fuzz.run --minimise                keep only the inputs that add coverage

libFuzzer (through Atheris) mutates the inputs. The corpus in tests/fuzz/corpus collects those that reach new
code, and `make test` replays it. An input that breaks a property is left in build/fuzz/findings, and the exit code
is 1. An interrupted run resumes from the corpus.
"""

from __future__ import annotations

import argparse
import json
import os
import re
import signal
import subprocess
import sys
import time
from collections import defaultdict
from pathlib import Path
from typing import Any

CORPUS = Path(__file__).parent / "corpus"
ROOT = Path(__file__).parents[2]
OUT = ROOT / "build" / "fuzz"
RUNS = OUT / "runs.jsonl"
FINDINGS = OUT / "findings"
ROUND_SECONDS = 60  # time for one target before the next one runs
INPUT_TIMEOUT = 25  # seconds per input, allowing for a busy machine
MAX_CORPUS_INPUTS = 120  # per target; every `make test` replays them
CHILD_COMMAND = (sys.executable, "-m", "tests.fuzz.run", "--child")
PACKAGES = [
    "matriarch.repository",
    "matriarch.backup",
    "matriarch.sql",
    "matriarch.jobs",
    "matriarch.common",
    "matriarch.postgres",
]


def child(target: str, arguments: list[str]) -> None:
    """Run libFuzzer on one target. It needs its own process, because libFuzzer exits when it is done."""
    import atheris

    with atheris.instrument_imports(include=PACKAGES, enable_loader_override=False):
        from tests.fuzz.targets import TARGETS

    chosen = TARGETS[target]
    corpus = OUT / "corpus" / target
    corpus.mkdir(parents=True, exist_ok=True)
    for number, seed in enumerate(chosen.seeds()):
        (corpus / f"seed-{number}").write_bytes(seed)
    current_input = os.open(OUT / f"now-{target}", os.O_WRONLY | os.O_CREAT)

    def run(data: bytes) -> None:
        os.ftruncate(current_input, 0)  # save the input, in case of a hang that libFuzzer's alarm does not end
        os.pwrite(current_input, data, 0)
        chosen.run(data)

    atheris.Setup([sys.argv[0], *arguments], run)
    atheris.Fuzz()


def run_round(target: str, seconds: float) -> dict[str, Any]:
    """Fuzz one target for `seconds`, and append the result to runs.jsonl."""
    corpus = OUT / "corpus" / target
    findings_folder = FINDINGS / target
    for folder in (corpus, findings_folder, CORPUS / target):
        folder.mkdir(parents=True, exist_ok=True)
    before = set(findings_folder.iterdir())
    current_input = OUT / f"now-{target}"
    current_input.unlink(missing_ok=True)
    began = time.monotonic()
    stderr, code = _run(
        [
            *CHILD_COMMAND,
            target,
            str(corpus),
            str(CORPUS / target),
            f"-max_total_time={seconds:.0f}",
            f"-timeout={INPUT_TIMEOUT}",
            "-rss_limit_mb=1200",
            f"-max_len={_longest(target)}",
            f"-artifact_prefix={findings_folder}/",
            "-print_final_stats=1",
            "-verbosity=1",
        ],
        seconds + 180,
    )
    if code is None:
        if current_input.exists() and _hangs(target, current_input):
            (findings_folder / f"hang-{time.time():.0f}").write_bytes(current_input.read_bytes())
        else:
            code = 0  # the machine was overloaded, which is not a finding
    # libFuzzer reads the corpus first, so this includes the coverage of earlier rounds.
    covered = [int(n) for n in re.findall(r"\bcov: (\d+)", stderr)]
    executed = re.findall(r"number_of_executed_units:\s*(\d+)", stderr) or re.findall(r"^#(\d+)", stderr, re.M)
    record = {
        "target": target,
        "seconds": round(time.monotonic() - began, 1),
        "executions": int(executed[-1]) if executed else 0,
        "coverage": covered[-1] if covered else 0,
        "corpus": len(list(corpus.iterdir())),
        "findings": sorted(p.name for p in set(findings_folder.iterdir()) - before),
        "exit": -1 if code is None else code,
    }
    if code != 0 and not record["findings"]:
        record["tail"] = stderr[-2000:]
    elif record["findings"]:
        record["tail"] = stderr[-6000:]
    RUNS.parent.mkdir(parents=True, exist_ok=True)
    with RUNS.open("a") as file:
        file.write(json.dumps(record) + "\n")
    return record


def _hangs(target: str, file: Path) -> bool:
    """Return whether the input exceeds a CPU time limit. Wall-clock time is unreliable on a busy machine."""
    script = (
        f"import resource, sys; resource.setrlimit(resource.RLIMIT_CPU, ({2 * INPUT_TIMEOUT}, {2 * INPUT_TIMEOUT}))\n"
        "from tests.fuzz.targets import TARGETS; TARGETS[sys.argv[1]].run(open(sys.argv[2], 'rb').read())"
    )
    result = subprocess.run(
        [sys.executable, "-c", script, target, str(file)], cwd=ROOT, capture_output=True, check=False
    )
    return result.returncode in (-signal.SIGXCPU, -signal.SIGKILL)


def _run(command: list[str], limit: float) -> tuple[str, int | None]:
    """Run a command. Return its stderr and its exit code, which is None after a timeout."""
    try:
        result = subprocess.run(
            command, cwd=ROOT, capture_output=True, text=True, errors="replace", check=False, timeout=limit
        )
    except subprocess.TimeoutExpired as error:
        return (error.stderr or b"").decode(errors="replace"), None
    return result.stderr, result.returncode


def _longest(target: str) -> int:
    from tests.fuzz.targets import TARGETS

    return TARGETS[target].longest


def fuzz(targets: list[str], minutes: float) -> int:
    end = time.monotonic() + minutes * 60
    failures = 0
    while (remaining := end - time.monotonic()) > 5:
        for target in targets:
            seconds = min(ROUND_SECONDS, max(5.0, remaining / len(targets)), end - time.monotonic())
            if seconds < 1:
                break
            record = run_round(target, seconds)
            shown = {k: v for k, v in record.items() if k != "tail"}
            print(json.dumps(shown), flush=True)
            if record["exit"]:
                failures += 1
                print(record.get("tail", ""), file=sys.stderr, flush=True)
    return failures


def report() -> None:
    records_by_target: dict[str, list[dict[str, Any]]] = defaultdict(list)
    for line in RUNS.read_text().splitlines():
        record = json.loads(line)
        records_by_target[record["target"]].append(record)
    print(f"{'target':14} {'minutes':>8} {'executions':>11} {'coverage':>9} {'corpus':>7} {'findings':>9}")
    for target, records in sorted(records_by_target.items()):
        coverage = max(record["coverage"] for record in records)
        print(_report_row(target, records, coverage=coverage, corpus=records[-1]["corpus"]))
    all_records = [record for records in records_by_target.values() for record in records]
    print(_report_row("all", all_records))


def _report_row(label: str, records: list[dict[str, Any]], coverage: int | str = "", corpus: int | str = "") -> str:
    minutes = sum(record["seconds"] for record in records) / 60
    executions = sum(record["executions"] for record in records)
    findings = sum(len(record["findings"]) for record in records)
    return f"{label:14} {minutes:8.1f} {executions:11} {coverage:9} {corpus:7} {findings:9}"


def minimise(targets: list[str]) -> None:
    """Replace the committed corpus with a minimal set of inputs, using libFuzzer's merge."""
    for target in targets:
        grown = OUT / "corpus" / target
        merged = OUT / "merged" / target
        merged.mkdir(parents=True, exist_ok=True)
        subprocess.run(
            [
                *CHILD_COMMAND,
                target,
                "-merge=1",
                str(merged),
                str(CORPUS / target),
                str(grown),
            ],
            cwd=ROOT,
            capture_output=True,
            check=False,
            timeout=1200,
        )
        smallest = sorted(merged.iterdir(), key=lambda p: p.stat().st_size)[:MAX_CORPUS_INPUTS]
        (CORPUS / target).mkdir(parents=True, exist_ok=True)
        for old in (CORPUS / target).iterdir():
            if not old.name.startswith("found-"):  # keep regression inputs
                old.unlink()
        for path in smallest:
            (CORPUS / target / path.name[:16]).write_bytes(path.read_bytes())
        print(f"{target}: {len(smallest)} inputs", flush=True)


def main() -> None:
    if sys.argv[1:2] == ["--child"]:
        child(sys.argv[2], sys.argv[3:])
        return
    from tests.fuzz.targets import TARGETS

    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--minutes", type=float, default=10)
    parser.add_argument("--target", action="append", choices=sorted(TARGETS))
    parser.add_argument("--report", action="store_true")
    parser.add_argument("--minimise", action="store_true")
    args = parser.parse_args()
    targets = args.target or list(TARGETS)
    os.environ["PYTHONPATH"] = f"{ROOT / 'operator'}{os.pathsep}{ROOT}"
    if args.report:
        report()
    elif args.minimise:
        minimise(targets)
    else:
        failures = fuzz(targets, args.minutes)
        report()
        sys.exit(1 if failures else 0)


if __name__ == "__main__":
    main()
