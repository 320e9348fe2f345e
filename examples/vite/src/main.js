// The server answers every page with index.html, so the path is read here.
document.querySelector("h1").textContent = `You are at ${location.pathname}`;
