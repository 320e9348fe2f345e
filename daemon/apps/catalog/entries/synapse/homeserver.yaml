# start.py adds the server's name, the URL, the listener and the database.
enable_registration: false
report_stats: false

# Talk to no other server.
federation_domain_whitelist: []
trusted_key_servers: []

# Show profiles only to users.
require_auth_for_profile_requests: true

media_store_path: data/media
signing_key_path: data/signing.key
macaroon_secret_key_path: data/macaroon.key
log_config: logging.yaml

# A household shares one address. By default it could sign in five times, and then once in five minutes.
rc_login:
  address: {per_second: 0.1, burst_count: 20}
  account: {per_second: 0.1, burst_count: 20}

modules:
  - module: admin.Administrator
