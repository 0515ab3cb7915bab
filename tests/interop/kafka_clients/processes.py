"""Runs the programs that `install` has put below the target folder. Each wait has a bound."""

import os
import subprocess
import tempfile
import time
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Self

type Command = Sequence[str | Path]

INSTALLED = Path(os.environ["KAFKA_CLIENTS"])
# The longest wait includes the start of three JVMs on a small machine.
PATIENCE_S = 120


def java(main_class: str, *options: str, part: str = "java") -> Command:
    """The command for a class of the part `java` or `flink`. These JVMs are short-lived, so they optimise little."""
    quick = ["-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-Xmx512m", "--enable-native-access=ALL-UNNAMED"]
    class_path = f"{INSTALLED / part}/classes:{INSTALLED / part}/libs/*"
    return ["java", *quick, "-Dorg.slf4j.simpleLogger.defaultLogLevel=warn", *options, "-cp", class_path, main_class]


def call(command: Command, text: str = "") -> subprocess.CompletedProcess[str]:
    """Runs a command that must succeed, with the text as its input."""
    try:
        done = subprocess.run(command, input=text, capture_output=True, text=True, timeout=PATIENCE_S)
    except subprocess.TimeoutExpired as error:
        error.add_note((error.stderr or b"")[-3000:].decode(errors="replace"))
        raise
    assert done.returncode == 0, f"{command}: {done.stdout[-1000:]}{done.stderr[-3000:]}"
    return done


class Servers:
    """Processes in the background, in a temporary folder. A failure prints the end of each log."""

    def __init__(self) -> None:
        self._folder = tempfile.TemporaryDirectory()
        self.path = Path(self._folder.name)
        self._running: dict[str, subprocess.Popen[bytes]] = {}

    def __enter__(self) -> Self:
        return self

    def __exit__(self, failure: object, *_: object) -> None:
        for name in list(self._running):
            self.kill(name)
        if failure:
            for log in sorted(self.path.glob("*.log")):
                print(f"--- {log.stem}\n{self.log(log.stem)[-4000:]}")
        self._folder.cleanup()

    def start(self, name: str, command: Command) -> None:
        with open(self.path / f"{name}.log", "a") as log:
            self._running[name] = subprocess.Popen(command, cwd=self.path, stdin=subprocess.DEVNULL, stdout=log, stderr=log)

    def kill(self, name: str) -> None:
        self._running[name].kill()
        self._running.pop(name).wait()

    def terminate(self, name: str) -> None:
        self._running[name].terminate()
        self._running[name].wait(PATIENCE_S)
        del self._running[name]

    def log(self, name: str) -> str:
        return (self.path / f"{name}.log").read_text(errors="replace")

    def write_settings(self, name: str, settings: dict[str, object], separator: str = "=") -> Path:
        path = self.path / name
        path.parent.mkdir(exist_ok=True)
        path.write_text("".join(f"{key}{separator}{value}\n" for key, value in settings.items()))
        return path

    def wait_until[T](self, what: str, ask: Callable[[], T | None]) -> T:
        """Returns the first true answer. Fails at once if one of the processes ends by itself."""
        deadline = time.monotonic() + PATIENCE_S
        while not (answer := ask()):
            for name, process in self._running.items():
                assert process.poll() is None, f"{name} ended with status {process.returncode} before: {what}"
            assert time.monotonic() < deadline, f"never: {what}"
            time.sleep(0.2)
        return answer
