const Redis = require('ioredis');

async function main() {
  const locks = new Redis(`redis://127.0.0.1:${process.env.HOLDFAST_REDIS_PORT ?? 4654}/0`);

  const lease = await locks.call('LOCK', 'orders/42', 'TTL', 60000, 'WAIT', 30000);
  if (!lease) {
    throw new Error('orders/42 is busy');
  }
  const [id, token] = lease;
  try {
    console.log(`working with fencing token ${token}`);
    await locks.call('RENEW', id); // rejects if the lock was lost
  } finally {
    await locks.call('RELEASE', id);
  }
  await locks.quit();
}

main();
