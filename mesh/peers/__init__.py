"""The set of links to other nodes: listening, dialing, joining and relaying."""
