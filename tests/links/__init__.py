"""Shovels, federation and migration."""
