import os


def count_words(text: str) -> dict[str, int | str]:
    return {"words": len(text.split()), "node": os.environ.get("FREECLOUD_NODE", "")}
