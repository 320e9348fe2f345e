"""The stores of replicated volumes as their owner sees them: their health, their comparison and their export."""
