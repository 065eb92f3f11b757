"""The clients that the cases need besides `warren bench`."""
