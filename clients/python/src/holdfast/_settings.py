"""The options of a client that concern its requests."""

import ssl
from dataclasses import dataclass

from ._errors import require


@dataclass(frozen=True)
class Settings:
    urls: list[str]
    timeout: float
    live_timeout: float
    retry_time: float
    wait_for_cluster: bool
    poll: bool
    headers: dict[str, str]
    """The names are in lower case."""
    tls: ssl.SSLContext | None
    batch_interval: float | None

    def __post_init__(self) -> None:
        require(self.urls, "urls is empty")
        require(self.timeout > 0 and self.live_timeout > 0, "timeout and live_timeout must be positive")
        require(self.retry_time >= 0, f"retry_time must not be negative, but is {self.retry_time}")
        is_interval_valid = self.batch_interval is None or 0 <= self.batch_interval <= 10
        require(is_interval_valid, f"batch_interval must be 0 to 10 seconds, not {self.batch_interval}")
