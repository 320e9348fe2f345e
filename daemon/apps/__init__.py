"""App features above the scheduler: autoscaling, domains and certificates, and the detection of projects."""
