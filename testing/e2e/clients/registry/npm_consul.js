// The npm package consul against one member.
//
//     npm_consul.js PORT
//
// Prints one line a claim.
const Consul = require('consul');

const consul = new Consul({ host: '127.0.0.1', port: Number(process.argv[2]) });

const claim = (text, holds) => {
  console.log((holds ? 'ok   ' : 'FAIL ') + text);
  if (!holds) process.exit(1);
};
const passing = async () => (await consul.health.service({ service: 'web', passing: true })).map((found) => found.Service.ID);
const change = (watch, holds) =>
  new Promise((resolve, reject) => watch.on('change', (data) => holds(data) && resolve()).on('error', reject));

async function services() {
  await consul.agent.service.register({ name: 'web', id: 'web-1', port: 80, tags: ['v1'], meta: { a: 'b' }, check: { ttl: '1h' } });
  claim('a new instance is critical', (await passing()).length === 0);
  await consul.agent.check.pass({ id: 'service:web-1', note: 'fine' });
  claim('a heartbeat makes it pass', (await passing()).join() === 'web-1');
  claim('agent: services and checks', (await consul.agent.service.list())['web-1'].Meta.a === 'b' &&
    (await consul.agent.check.list())['service:web-1'].Output === 'fine');
  claim('catalog: services, by tag', (await consul.catalog.service.list()).web.join() === 'v1' &&
    (await consul.catalog.service.nodes({ service: 'web', tag: 'v1' }))[0].ServicePort === 80);
  claim('status: the leader is a peer', (await consul.status.peers()).includes(await consul.status.leader()));

  const watch = consul.watch({ method: consul.health.service, options: { service: 'web', passing: true } });
  await change(watch, (found) => found.length === 1);
  await Promise.all([
    change(watch, (found) => found.length === 0),
    consul.agent.service.maintenance({ id: 'web-1', enable: true }),
  ]);
  watch.end();
  claim('a watch sees maintenance mode', (await passing()).length === 0);
  await consul.agent.service.deregister('web-1');
  claim('deregister', !('web' in (await consul.catalog.service.list())));
}

async function keys() {
  await consul.kv.set('js/a b', 'één');
  const entry = await consul.kv.get('js/a b');
  claim('kv: set and get', entry.Value === 'één');
  const swap = () => consul.kv.set({ key: 'js/a b', value: '2', cas: entry.ModifyIndex });
  claim('kv: compare-and-set succeeds once', (await swap()) && !(await swap()));
  const answer = await consul.transaction.create([{ KV: { Verb: 'set', Key: 'js/t', Value: 'MQ==' } }]);
  claim('transaction and keys', answer.Errors === null && (await consul.kv.keys('js/')).join() === 'js/a b,js/t');
  await consul.kv.del({ key: 'js/', recurse: true });
  claim('kv: recursive delete', (await consul.kv.get('js/t')) === undefined);
}

async function locks() {
  const session = async () => (await consul.session.create({ ttl: '1m', lockdelay: '0s' })).ID;
  const [first, second] = [await session(), await session()];
  const acquire = (id) => consul.kv.set({ key: 'lock', value: id, acquire: id });
  claim('a lock has one holder', (await acquire(first)) && !(await acquire(second)));
  claim('session: renew', (await consul.session.renew(first))[0].ID === first);
  await consul.session.destroy(first);
  claim('destroying the session frees the lock', await acquire(second));
}

async function refusals() {
  const error = await consul.event.list().catch((failure) => failure);
  claim('what is not implemented answers 501', error.response.statusCode === 501);
}

setTimeout(() => claim('finished in time', false), 120000).unref();
services().then(keys).then(locks).then(refusals).then(() => consul.destroy()).catch((error) => claim(error.stack, false));
