"""WebRTC data channels, which connect two trusted nodes directly when both are behind NAT.

The nodes exchange an offer and an answer over their relayed link. The channel then carries an ordinary link, with the
mesh's TLS inside. aiortc needs asyncio and about 60 MB, so it runs in a child process while there are channels.

`mesh.webrtc.service` is the entry point, and the only module that an idle node loads. `mesh.webrtc.negotiation` opens
channels, and `mesh.webrtc.child` is the child process.
"""
