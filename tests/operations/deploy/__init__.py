"""The chart, the manifests, the image and deployment tools."""
