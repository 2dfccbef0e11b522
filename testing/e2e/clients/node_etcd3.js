// The Node package etcd3 against one endpoint, and against one that wants certificates and passwords.
//
//     node_etcd3.js HOST:PORT SECURE_HOST:PORT CA_FILE CERTIFICATE_FILE KEY_FILE
//
// Prints one line a claim.
const fs = require('fs');
const { Etcd3, EtcdAuthenticationFailedError, EtcdPermissionDeniedError, Range } = require('etcd3');

const [endpoint, secureEndpoint, ca, certificate, key] = process.argv.slice(2);

const claim = (text, holds) => {
  console.log((holds ? 'ok   ' : 'FAIL ') + text);
  if (!holds) process.exit(1);
};
const once = (emitter, event) => new Promise((resolve) => emitter.once(event, resolve));
const failure = (promise) => promise.then(() => null, (error) => error);

async function keys(client) {
  await client.delete().prefix('js/');
  await client.put('js/a').value('1');
  claim('put and get', (await client.get('js/a').string()) === '1');
  await client.put('js/b').value('2');
  claim('getAll by prefix', JSON.stringify(await client.getAll().prefix('js/').strings()) === '{"js/a":"1","js/b":"2"}');
  claim('sort and limit', (await client.getAll().prefix('js/').sort('Key', 'Descend').limit(1).keys())[0] === 'js/b');
  claim('count', (await client.getAll().prefix('js/').count()) === 2);
  const replaced = await client.put('js/b').value('3').getPrevious();
  claim('put returns the previous value', replaced.value.toString() === '2');
}

async function transactions(client) {
  const either = (condition) => condition.then(client.put('js/t').value('then')).else(client.put('js/t').value('else')).commit();
  const then = await either(client.if('js/a', 'Value', '==', '1'));
  claim('txn: then', then.succeeded && (await client.get('js/t').string()) === 'then');
  const otherwise = await either(client.if('js/none', 'Create', '!=', 0));
  claim('txn: else', !otherwise.succeeded && (await client.get('js/t').string()) === 'else');
  const append = (tx) => tx.get('js/a').string().then((value) => tx.put('js/a').value(value + '0'));
  await Promise.all([client.stm().transact(append), client.stm().transact(append)]);
  claim('software transactional memory: two at once', (await client.get('js/a').string()) === '100');
}

async function watches(client) {
  const watcher = await client.watch().key('js/w').withPreviousKV().create();
  const put = once(watcher, 'put');
  await client.put('js/w').value('x');
  claim('watch: live', (await put).value.toString() === 'x');
  const previous = new Promise((resolve) => watcher.once('put', (_, before) => resolve(before.value.toString())));
  await client.put('js/w').value('y');
  claim('watch: the previous value', (await previous) === 'x');
  const deleted = once(watcher, 'delete');
  await client.delete().key('js/w');
  claim('watch: a delete', (await deleted).key.toString() === 'js/w');
  const { revision } = (await client.put('js/elsewhere').value('x')).header;
  let progress = await once(watcher, 'data');
  // One may have been on its way already.
  while (Number(progress.header.revision) < Number(revision)) progress = await once(watcher, 'data');
  claim('watch: progress without events', progress.events.length === 0);
  await watcher.cancel();

  const since = (await client.put('js/h').value('old')).header.revision;
  await client.put('js/h').value('new');
  const history = client.watch().key('js/h').startRevision(since).watcher();
  const seen = [];
  await new Promise((resolve) => history.on('put', (kv) => { if (seen.push(kv.value.toString()) === 2) resolve(); }));
  claim('watch: from a revision on', seen.join() === 'old,new');
  await history.cancel();
}

async function leases(client) {
  const lease = client.lease(30);
  await lease.put('js/leased').value('x');
  claim('lease: keep alive', Number((await lease.keepaliveOnce()).TTL) === 30);
  await lease.revoke();
  claim('lease: revoke deletes its keys', (await client.get('js/leased').string()) === null);

  const short = client.lease(3);
  await short.put('js/short').value('x');
  const watcher = await client.watch().key('js/short').create();
  const gone = once(watcher, 'delete');
  for (let renewals = 0; renewals < 4; renewals += 1) await once(short, 'keepaliveSucceeded');
  claim('lease: lives as long as it is kept alive', (await client.get('js/short').string()) === 'x');
  short.release(); // no longer kept alive, nor revoked
  claim('lease: expiry deletes its keys', (await gone).key.toString() === 'js/short');
  await watcher.cancel();
}

async function locks(client) {
  const lock = client.lock('js-lock').ttl(20);
  await lock.acquire();
  claim('lock: a second holder is refused', (await failure(client.lock('js-lock').ttl(20).acquire())) !== null);
  await lock.release();
  claim('lock: free after release', (await client.lock('js-lock').do(() => 'inside')) === 'inside');
}

async function elections(client) {
  const election = client.election('js-election');
  const first = election.campaign('first');
  await once(first, 'elected');
  const observer = await election.observe();
  claim('election: who leads', observer.leader() === 'first');
  const second = election.campaign('second');
  const elected = once(second, 'elected');
  const proclaimed = new Promise((resolve) => observer.on('change', (leader) => { if (leader === 'still first') resolve(); }));
  await first.proclaim('still first');
  await proclaimed;
  await first.resign();
  await elected;
  claim('election: the next in line follows', (await election.leader()) === 'second');
  await second.resign();
  await observer.cancel();
}

async function secrets() {
  const credentials = { rootCertificate: fs.readFileSync(ca), privateKey: fs.readFileSync(key), certChain: fs.readFileSync(certificate) };
  const connect = (username, password) => new Etcd3({ hosts: `https://${secureEndpoint}`, credentials, auth: { username, password } });

  const uncertified = new Etcd3({ hosts: `https://${secureEndpoint}`, credentials: { rootCertificate: credentials.rootCertificate } });
  claim('tls: who shows no certificate is refused', (await failure(uncertified.get('js/a'))) !== null);
  const root = connect('root', 'rootpwd');
  const role = await root.role('js').create();
  await role.grant({ permission: 'Readwrite', range: Range.prefix('js/') });
  const user = await root.user('js').create('jspwd');
  await user.addRole(role);
  claim('auth: users and roles', (await user.roles()).map(({ name }) => name).join() === 'js');
  const [permission] = await role.permissions();
  claim('auth: permissions', permission.permission === 'Readwrite' && permission.range.start.toString() === 'js/');

  claim('auth: a wrong password is refused', (await failure(connect('js', 'guess').get('js/a'))) instanceof EtcdAuthenticationFailedError);
  const client = connect('js', 'jspwd');
  await client.put('js/a').value('1');
  claim('auth: a user writes what their role may', (await client.get('js/a').string()) === '1');
  claim('auth: and nothing else', (await failure(client.put('bob/a').value('1'))) instanceof EtcdPermissionDeniedError);
  await user.delete();
  await role.delete();
}

async function main() {
  const client = new Etcd3({ hosts: endpoint });
  await keys(client);
  await transactions(client);
  await watches(client);
  await leases(client);
  await locks(client);
  await elections(client);
  const future = await failure(client.get('js/a').revision(1000000000).string());
  claim('errors: future revision', future.message.includes('future revision'));
  client.close();
  await secrets();
}

main().then(() => process.exit(0), (error) => { console.error(error); process.exit(1); });
