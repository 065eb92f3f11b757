"""A mock of the web service behind the HTTP authentication backend."""

import contextlib
import threading
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from urllib.parse import parse_qsl, urlsplit

PATHS = ("user", "vhost", "resource", "topic")
HANG, DROP = object(), object()


class AuthServer:
    """Serves the four paths on a loopback port. Use it as a context manager.

    `users` maps a user name to a function of the path and the parameters. It returns the body, a status,
    a tuple of status, body and header pairs, `HANG` to never respond, or `DROP` to close the connection.
    Other users are denied."""

    def __init__(self, port=0):
        self.users, self.requests, self.stopping = {}, [], threading.Event()
        self.server = _Server(("127.0.0.1", port), _Handler)
        self.server.mock, self.port = self, self.server.server_address[1]

    def __enter__(self):
        threading.Thread(target=self.server.serve_forever, args=(0.05,), daemon=True).start()
        return self

    def __exit__(self, *_):
        self.stopping.set()
        self.server.shutdown()
        self.server.server_close()

    def settings(self):
        """The lines of rabbitmq.conf that point to this server."""
        return "".join(f"auth_http.{path}_path = http://127.0.0.1:{self.port}/{path}\n" for path in PATHS)

    def add_user(self, name, password="secret", tags="", check=lambda path, parameters: "allow"):
        """Adds a user whose permissions `check` decides."""

        def respond(path, parameters):
            if path != "user":
                return check(path, parameters)
            return f"allow {tags}" if parameters.get("password", password) == password else "deny"

        self.users[name] = respond
        return name

    def calls(self, user, path=None):
        """The paths and parameters of the requests about a user, or only the parameters for one path."""
        calls = [call for call in self.requests if call[1].get("username") == user]
        return [parameters for called, parameters in calls if called == path] if path else calls


class _Server(ThreadingHTTPServer):
    request_queue_size = 256


class _Handler(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    disable_nagle_algorithm = True

    def do_GET(self):
        self.respond(urlsplit(self.path).query)

    def do_POST(self):
        self.respond(self.rfile.read(int(self.headers["Content-Length"])).decode())

    def respond(self, form):
        mock, path = self.server.mock, urlsplit(self.path).path.lstrip("/")
        parameters = dict(parse_qsl(form, keep_blank_values=True))
        mock.requests.append((path, parameters))
        result = mock.users.get(parameters.get("username"), lambda *_: "deny")(path, parameters)
        if result is HANG:
            mock.stopping.wait()
        if result is HANG or result is DROP:
            self.close_connection = True
            return
        if not isinstance(result, tuple):
            result = (result, "allow") if isinstance(result, int) else (200, result)
        status, text, *headers = result
        body = text.encode()
        with contextlib.suppress(ConnectionError):
            self.send_response(status)
            for header in headers:
                self.send_header(*header)
            self.send_header("Content-Length", str(len(body)))
            self.end_headers()
            self.wfile.write(body)

    def log_message(self, *_):
        pass
