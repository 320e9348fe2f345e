"""The Django project of the endurance run."""
