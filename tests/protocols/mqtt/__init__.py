"""MQTT at the packet level."""
