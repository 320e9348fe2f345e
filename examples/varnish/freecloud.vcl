# Varnish in front of a public bucket. Run it on the machine of a node, because Varnish speaks no TLS to an origin.
#
#   varnishd -a :6081 -f $PWD/freecloud.vcl
#   freecloud storage public site --website
#   freecloud storage cdn site --url http://www.example.com:6081
#
# Nodes recognize the bucket by the Host of that URL, and send PURGE there when an object changes.
vcl 4.1;

backend node {
    .host = "127.0.0.1";
    .port = "6790";
}

# List the address of every trusted node: the node that receives a change sends its purge.
acl nodes {
    "127.0.0.1";
    "::1";
}

sub vcl_recv {
    # Nodes ignore the query and purge only the URL without it. This also keeps presigned URLs out of the cache.
    set req.url = regsub(req.url, "\?.*", "");
    unset req.http.Authorization;
    unset req.http.Cookie;

    if (req.method == "PURGE") {
        if (client.ip !~ nodes) {
            return (synth(403));
        }
        return (purge);
    }
    if (req.method != "GET" && req.method != "HEAD" && req.method != "OPTIONS") {
        return (synth(405));
    }
}

sub vcl_deliver {
    if (obj.hits > 0) {
        set resp.http.X-Cache = "HIT";
    } else {
        set resp.http.X-Cache = "MISS";
    }
}
