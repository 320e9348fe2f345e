// https://nodered.org/docs/user-guide/runtime/configuration explains the settings.
const bcrypt = require("bcryptjs");
const crypto = require("node:crypto");
const fs = require("node:fs");
const http = require("node:http");
const path = require("node:path");

const { ADD_ON_LIST, ADMIN_USER, ADMIN_PASSWORD, ENDPOINT_PASSWORD, PORT } = process.env;
if (!ADMIN_PASSWORD) throw new Error("ADMIN_PASSWORD is empty");

// A new password ends the editor's sessions.
const hashFile = "data/.password-hash";
if (!fs.existsSync(hashFile) || !bcrypt.compareSync(ADMIN_PASSWORD, fs.readFileSync(hashFile, "utf8"))) {
  for (const file of ["data/.sessions.json", "data/.sessions.json.backup"]) fs.rmSync(file, { force: true });
  fs.writeFileSync(hashFile, bcrypt.hashSync(ADMIN_PASSWORD));
}

const CHALLENGE = 'Basic realm="Node-RED"';
const digest = (text) => crypto.hash("sha256", text, "buffer");
const expected = digest(`Basic ${Buffer.from(`${ADMIN_USER}:${ENDPOINT_PASSWORD || ADMIN_PASSWORD}`).toString("base64")}`);
const isSignedIn = (request) => crypto.timingSafeEqual(digest(request.headers.authorization ?? ""), expected);

// Add-ons such as Dashboard listen on the bare HTTP server, where no setting of Node-RED applies. So without the password,
// a request goes only to Node-RED's own handler, and the only WebSocket is the editor's, which asks for its token.
const { createServer } = http;
http.createServer = (ownHandler) => {
  http.createServer = createServer; // Node-RED's server is the first
  const server = createServer(ownHandler);
  const emit = server.emit.bind(server);
  server.emit = (event, ...values) => {
    if (!["request", "upgrade"].includes(event) || isSignedIn(values[0])) return emit(event, ...values);
    if (event === "request") ownHandler(...values);
    else if (values[0].url === "/comms") return emit(event, ...values);
    else refuseUpgrade(values[1]);
    return true;
  };
  return server;
};

function refuseUpgrade(socket) {
  const close = () => socket.destroy();
  socket.on("error", close);
  socket.end(`HTTP/1.1 401 Unauthorized\r\nWWW-Authenticate: ${CHALLENGE}\r\nContent-Length: 0\r\n\r\n`, close);
}

module.exports = {
  uiHost: "127.0.0.1",
  uiPort: PORT,
  userDir: path.resolve("data"),
  flowFile: "flows.json",
  flowFilePretty: true,
  contextStorage: { default: { module: "localfilesystem" } },
  functionExternalModules: true,
  telemetry: { enabled: false, updateNotification: false },

  // The editor
  adminAuth: {
    type: "credentials",
    users: [{ username: ADMIN_USER, password: fs.readFileSync(hashFile, "utf8"), permissions: "*" }],
  },
  // It requests the list each time it is opened. Without a list, its Install tab would never finish loading.
  ...(ADD_ON_LIST !== "yes" && {
    editorTheme: { palette: { catalogues: [] } },
    externalModules: { palette: { allowInstall: false } },
  }),

  // The endpoints that flows create
  httpNodeAuth(request, response, next) {
    if (isSignedIn(request)) next();
    else response.set("WWW-Authenticate", CHALLENGE).sendStatus(401);
  },
};
