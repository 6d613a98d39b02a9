const { createClient } = require('redis');

async function main() {
  const locks = createClient({ url: `redis://127.0.0.1:${process.env.HOLDFAST_REDIS_PORT ?? 4654}/0` });
  locks.on('error', console.error); // the client reconnects, and leases survive that
  await locks.connect();

  const lease = await locks.sendCommand(['LOCK', 'orders/42', 'TTL', '60000', 'WAIT', '30000']);
  if (!lease) {
    throw new Error('orders/42 is busy');
  }
  const [id, token] = lease;
  try {
    console.log(`working with fencing token ${token}`);
    await locks.sendCommand(['RENEW', id]); // rejects if the lock was lost
  } finally {
    await locks.sendCommand(['RELEASE', id]);
  }
  await locks.close();
}

main();
