const express = require("express");
const {Server} = require("socket.io");

const PAGE = `<!doctype html><title>chat</title><input><ul></ul>
<script src="socket.io/socket.io.js"></script>
<script>
  const socket = io({path: location.pathname + "socket.io", reconnection: false});
  socket.io.engine.on("upgrade", (transport) => { document.title = transport.name; });
  socket.on("said", (text) => {
    document.querySelector("ul").appendChild(document.createElement("li")).textContent = text;
  });
  document.querySelector("input").onchange = ({target}) => socket.emit("said", target.value);
</script>`;

const server = express().get("/", (_, answer) => answer.send(PAGE)).listen(process.env.PORT);
// Without pings, nothing at all passes while nobody writes. Below /function/, a page has an origin
// of its own, so its script needs CORS.
const chat = new Server(server, {pingInterval: 600_000, cors: {origin: "*"}});
chat.on("connection", (socket) => socket.on("said", (text) => chat.emit("said", text)));
