// Prints what the stock client of events gets: node events.js URL. It never connects again by itself.
const { EventSource } = require("eventsource");

const authorization = `Bearer ${process.env.TWOSTEP_TOKEN}`;
const source = new EventSource(process.argv[2], {
  fetch: (url, init) => globalThis.fetch(url, { ...init, headers: { ...init.headers, authorization } }),
});
// The timer with which the client connects again does not keep the process alive.
globalThis.setInterval(() => {}, 60_000);
source.onopen = () => process.stderr.write("open\n");
source.onmessage = (event) => process.stdout.write(`${event.data}\n`);
source.onerror = (error) => {
  if (source.readyState === EventSource.CLOSED) {
    process.stderr.write(`it gave up: ${error.message}\n`);
    process.exit(1);
  }
};
