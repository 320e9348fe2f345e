title: Node-RED
description: Automation that you wire together in the browser, from devices, web services and timers.
version: "5.0.12"
homepage: https://nodered.org
license: Apache-2.0
questions:
  - name: ADMIN_USER
    prompt: Administrator's user name
    type: user
    default: owner
  - name: ADD_ON_LIST
    prompt: Let the editor load the list of add-on nodes from nodered.org, so that you can install them
    type: choice
    choices: ["yes", "no"]
    default: "no"
sign_in:
  user: ADMIN_USER
  password: ADMIN_PASSWORD
  note: The HTTP and WebSocket endpoints of flows and dashboards need the same sign-in; to give them their own password, run `freecloud secrets set ENDPOINT_PASSWORD --app {name}` and `freecloud apps restart {name}`.
