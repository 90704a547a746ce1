"""Refuses a second reader of an iterator, which would repeat or reorder its items."""


class Exclusive:
    def __init__(self, subject: str) -> None:
        self._subject, self._is_busy = subject, False

    def __enter__(self) -> None:
        if self._is_busy:
            raise RuntimeError(f"another task is reading this {self._subject}; read it from one task at a time")
        self._is_busy = True

    def __exit__(self, *_: object) -> None:
        self._is_busy = False
