"""What holds when nodes, disks and networks fail, and under hostile load."""
