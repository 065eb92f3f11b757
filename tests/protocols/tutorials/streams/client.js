// The connection setup that the JavaScript programs share.
const { connect } = require("rabbitmq-stream-js-client");

// Connects, and creates the stream unless it exists.
exports.open = async (stream) => {
  const port = Number(process.env.STREAM_PORT ?? 5552);
  const client = await connect({ hostname: "localhost", port, username: "guest", password: "guest", vhost: "/" });
  await client.createStream({ stream, arguments: { "max-length-bytes": 5e9 } });
  return client;
};
