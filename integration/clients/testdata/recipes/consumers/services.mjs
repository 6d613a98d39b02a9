async function call(service) {
  const response = await fetch(`${process.env.SERVICES_URL}/${service}`);
  if (!response.ok) throw new Error(`${service} failed`);
  return response; // which JSON cannot represent
}

export default {
  createShipment: (db, event) => db.query("INSERT INTO shipments VALUES ($1)", [event.id]).then(() => call("shipping")),
  sendEmail: (event, key) => call(`email?key=${key}`),
};
