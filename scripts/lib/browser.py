"""Drives a headless Chromium through its DevTools pipe. The browser can reach nothing but 127.0.0.1."""

import base64
import contextlib
import json
import os
import shutil
import subprocess
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from lib.processes import wait_until

WAIT_SECONDS = 90
FLAGS = [
    "--headless", "--no-sandbox", "--disable-gpu", "--disable-dev-shm-usage", "--hide-scrollbars", "--no-first-run",
    "--no-proxy-server", "--disable-background-networking", "--disable-component-update", "--remote-debugging-pipe",
    "--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.0.0.1",
]


class Browser:
    """One tab. `requests` has every address that it has asked for, `errors` what its console has shown, and `password_boxes`
    the boxes that it has opened since `catch_password_boxes`, and that have no answer."""

    def __init__(self, profile: Path) -> None:
        program = os.environ.get("CHROMIUM") or shutil.which("chromium")
        if not program:
            raise SystemExit("Chromium is missing: run `apt install chromium`, or set CHROMIUM to its program")
        # Chromium reads from descriptor 3, and writes to 4.
        command = ["sh", "-c", 'exec "$@" 3<&0 4>&1 </dev/null >/dev/null 2>&1', "sh", program, *FLAGS, f"--user-data-dir={profile}"]
        self.process = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, bufsize=0)
        self.input, self.number = b"", 0
        self.session: dict[str, str] = {}
        self.requests: list[str] = []
        self.errors: list[str] = []
        self.password_boxes: list[str] = []
        self.tab = self.call("Target.createTarget", url="about:blank")
        self.session = self.call("Target.attachToTarget", flatten=True, **self.tab)
        for domain in "Runtime", "Log", "Network":
            self.call(f"{domain}.enable")

    def close(self) -> None:
        self.session = {}
        self.call("Browser.close")
        self.process.wait(WAIT_SECONDS)

    def send(self, method: str, **params: Any) -> int:
        assert self.process.stdin
        self.number += 1
        self.process.stdin.write(json.dumps({"id": self.number, "method": method, "params": params, **self.session}).encode() + b"\0")
        return self.number

    def call(self, method: str, **params: Any) -> Any:
        assert self.process.stdout
        number = self.send(method, **params)
        while True:
            while b"\0" not in self.input:
                piece = self.process.stdout.read(1 << 20)
                if not piece:
                    raise SystemExit("Chromium has ended")
                self.input += piece
            text, self.input = self.input.split(b"\0", 1)
            message = json.loads(text)
            if message.get("id") != number:
                self.note(message.get("method", ""), message.get("params"))
            elif "error" in message:
                raise SystemExit(f"{method}: {message['error']}")
            else:
                return message["result"]

    def note(self, event: str, params: Any) -> None:
        if event == "Network.requestWillBeSent":
            self.requests.append(params["request"]["url"])
        elif event == "Fetch.requestPaused":
            self.send("Fetch.continueRequest", requestId=params["requestId"])
        elif event == "Fetch.authRequired":
            self.password_boxes.append(params["requestId"])
        elif event == "Runtime.exceptionThrown":
            self.errors.append(json.dumps(params["exceptionDetails"]))
        # A refused request is an answer that the page must show, and no fault of the page.
        elif event == "Log.entryAdded" and params["entry"]["level"] == "error" and params["entry"]["source"] != "network":
            self.errors.append(params["entry"]["text"])

    def open(self, address: str) -> None:
        self.call("Page.navigate", url=address)

    def catch_password_boxes(self) -> None:
        """From now on, a box that asks for a password stays open until `answer_password_box`."""
        self.call("Fetch.enable", handleAuthRequests=True)

    def answer_password_box(self, user: str | None, password: str = "") -> None:
        """Waits for a box, and fills it in. Without a user, cancels it."""
        # Any call reads the events. Those for the document itself have no answer while it is loading.
        wait_until("the browser asks for a password", lambda: self.call("Browser.getVersion") and self.password_boxes)
        answer = {"response": "ProvideCredentials", "username": user, "password": password} if user else {"response": "CancelAuth"}
        self.call("Fetch.continueWithAuth", requestId=self.password_boxes.pop(), authChallengeResponse=answer)

    @contextlib.contextmanager
    def behind_another_tab(self) -> Iterator[None]:
        other = self.call("Target.createTarget", url="about:blank")
        wait_until("the tab is hidden", lambda: self.value("document.hidden"))
        yield
        self.call("Target.closeTarget", **other)
        self.call("Target.activateTarget", **self.tab)

    def value(self, expression: str) -> Any:
        return self.call("Runtime.evaluate", expression=expression, returnByValue=True)["result"].get("value")

    def text(self, selector: str) -> str:
        return str(self.value(f"document.querySelector({json.dumps(selector)})?.innerText ?? ''"))

    def wait_for(self, selector: str, text: str) -> None:
        """Waits until an element shows a text."""
        deadline = time.monotonic() + WAIT_SECONDS
        while text not in self.text(selector):
            if time.monotonic() > deadline or self.errors:
                raise SystemExit(f"{selector} does not show {text!r}: {self.errors}\n{self.text('body')}")
            time.sleep(0.2)

    def look(self, width: int, scheme: str = "light") -> None:
        """Sets the width of the window, and `light` or `dark`."""
        self.call("Emulation.setDeviceMetricsOverride", width=width, height=800, deviceScaleFactor=1, mobile=False)
        self.call("Emulation.setEmulatedMedia", features=[{"name": "prefers-color-scheme", "value": scheme}])

    def screenshot(self, file: Path, down_to: str = "body") -> None:
        """Saves the page as a PNG, down to the end of an element."""
        width, height = self.value(f"[innerWidth, Math.ceil(document.querySelector('{down_to}').getBoundingClientRect().bottom) + 20]")
        clip = {"x": 0, "y": 0, "width": width, "height": height, "scale": 1}
        file.write_bytes(base64.b64decode(self.call("Page.captureScreenshot", captureBeyondViewport=True, clip=clip)["data"]))
