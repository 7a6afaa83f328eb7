"""A healthy job beside the troubles of other jobs."""
