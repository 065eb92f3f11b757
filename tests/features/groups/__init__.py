"""Message groups, rates, schedules, keys and retries."""
