"""A bucket's website in Chromium: its scripts run, and may upload by presigned URL once a CORS rule allows it."""

from __future__ import annotations

import pytest

from tests.e2e.s3 import create_key, endpoint_of, s3_client

PAGE = b"<title>plain</title><script>document.title = 'scripted'</script>"
UPLOAD = """url => fetch(url, {method: 'PUT', body: 'png', headers: {'content-type': 'image/png'}})
    .then(response => [response.status, response.headers.get('etag')], () => 'blocked')"""


@pytest.mark.nightly
def test_a_website_runs_scripts_and_uploads_across_origins(browser, own_mesh):
    node = own_mesh.add()
    s3 = s3_client(node, create_key(node, "site", "uploads"))
    s3.put_object(Bucket="site", Key="app/index.html", Body=PAGE, ContentType="text/html")
    (site,) = node.client.call("PUT", "/v1/public/site", body={"website": True})["website_urls"]
    url = s3.generate_presigned_url("put_object", {"Bucket": "uploads", "Key": "a.png", "ContentType": "image/png"})
    with browser.new_context() as context:
        page = context.new_page()
        page.goto(f"{endpoint_of(node)}/site/app/index.html")
        assert page.title() == "plain"
        page.goto(f"{site}app")
        assert (page.url, page.title()) == (f"{site}app/", "scripted")
        assert page.evaluate(UPLOAD, url) == "blocked"

        rule = {
            "AllowedOrigins": [site.rstrip("/")],
            "AllowedMethods": ["PUT"],
            "AllowedHeaders": ["content-type"],
            "ExposeHeaders": ["ETag"],
        }
        s3.put_bucket_cors(Bucket="uploads", CORSConfiguration={"CORSRules": [rule]})
        assert page.evaluate(UPLOAD, url) == [200, s3.head_object(Bucket="uploads", Key="a.png")["ETag"]]
        assert page.evaluate(UPLOAD, url.replace("a.png", "b.png")) == [403, None]
