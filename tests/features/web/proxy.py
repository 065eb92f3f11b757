"""A plain proxy: takes a prefix off the path, and may hold answers back until they are whole."""

import http.client
import threading
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer


class Proxy:
    """Listens on a free port of its own. `held`: how many streams were not let through."""

    def __init__(self, port, prefix, holds_back):
        self.held = 0
        outer = self

        class Handler(BaseHTTPRequestHandler):
            protocol_version = "HTTP/1.1"

            def log_message(self, *_):
                pass

            def pass_on(self):
                if not self.path.startswith(f"{prefix}/"):
                    self.send_error(404)
                    return
                behind = http.client.HTTPConnection("127.0.0.1", port, timeout=30)
                body = self.rfile.read(int(self.headers.get("content-length") or 0))
                headers = {key: value for key, value in self.headers.items() if key.lower() != "host"}
                behind.request(self.command, self.path.removeprefix(prefix), body, headers)
                answer = behind.getresponse()
                is_stream = answer.getheader("content-type") == "text/event-stream"
                if is_stream and holds_back:
                    outer.held += 1
                    # It waits for the end, and the client gives up before.
                    answer.read()
                self.send_response(answer.status)
                for key, value in answer.getheaders():
                    if key.lower() not in ("transfer-encoding", "content-length", "connection", "date"):
                        self.send_header(key, value)
                self.send_header("connection", "close")
                self.end_headers()
                self.close_connection = True
                while part := answer.read1(65_536):
                    self.wfile.write(part)
                    self.wfile.flush()
                behind.close()

            def answer(self):
                try:
                    self.pass_on()
                except OSError:  # whoever asked has gone
                    self.close_connection = True

            do_GET = do_POST = do_PUT = do_DELETE = answer

        self._server = ThreadingHTTPServer(("127.0.0.1", 0), Handler)
        self._server.daemon_threads = True
        self.port = self._server.server_address[1]

    def __enter__(self):
        threading.Thread(target=self._server.serve_forever, daemon=True).start()
        return self

    def __exit__(self, *_):
        self._server.shutdown()
        self._server.server_close()
