const { createClient } = require('redis');

async function main() {
  const locks = createClient({ url: 'redis://127.0.0.1:4654' });
  locks.on('error', (err) => { throw err; }); // a lock ends with its connection
  await locks.connect();

  if (!await locks.sendCommand(['LOCK', 'orders/42', 'WAIT', '5000'])) {
    throw new Error('somebody else works on it');
  }
  console.log('working');
  await locks.sendCommand(['CHECK', 'orders/42']); // rejects if the lock was lost
  await locks.sendCommand(['UNLOCK', 'orders/42']);
  await locks.quit();
}

main();
