"""The stream protocol at the frame level."""
