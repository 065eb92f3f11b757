"""STOMP over TCP, TLS and WebSocket."""
