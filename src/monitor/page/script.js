'use strict';
// The page is a function of what was last received: `render` builds all of it, and `morph` changes only what
// differs. So the selection, the focus and the place of a screen reader stay where they are. Text from outside is only
// ever set as text.

const INTERVAL = 2000;
const HIDDEN_INTERVAL = 20_000;
const TIMEOUT = 10_000;
const FILES_INTERVAL = 6000;
const CURVE_POINTS = 90;
const SVG = ['svg', 'path', 'rect'];

let overview = null; // the last one
let received = null; // when it arrived
let lost = null; // since when there is no answer, and why
let curves = []; // the last rates
let files = null; // { path, entries, more } or { path, error }
let clients = null; // { at, clients, locks, quotas }, each with rows; without a majority only { at }
let timer = null;

// --- the document

const el = (tag, attributes = {}, ...children) => {
  const element = SVG.includes(tag)
    ? document.createElementNS('http://www.w3.org/2000/svg', tag)
    : document.createElement(tag);
  for (const [name, value] of Object.entries(attributes)) {
    if (value != null) element.setAttribute(name, value);
  }
  element.append(...children.flat().filter(child => child != null));
  return element;
};

const morph = (old, next) => {
  if (old.nodeName !== next.nodeName) return old.replaceWith(next);
  if (old.nodeType === Node.TEXT_NODE) {
    if (old.data !== next.data) old.data = next.data;
    return;
  }
  for (const { name } of [...old.attributes]) if (!next.hasAttribute(name)) old.removeAttribute(name);
  for (const { name, value } of next.attributes) if (old.getAttribute(name) !== value) old.setAttribute(name, value);
  const [before, after] = [[...old.childNodes], [...next.childNodes]];
  after.forEach((child, at) => {
    if (at < before.length) morph(before[at], child);
    else old.append(child);
  });
  for (const child of before.slice(after.length)) child.remove();
};

const setText = (id, text) => {
  const element = document.getElementById(id);
  if (element.textContent !== text) element.textContent = text;
};

// --- numbers and words

const number = (value, digits = 0) => value.toLocaleString('en', { maximumFractionDigits: digits });
const few = value => number(value, value < 10 ? 1 : 0);
const plural = (count, one, more = `${one}s`) => `${number(count)} ${count === 1 ? one : more}`;
const clock = time => new Date(time).toLocaleTimeString('en-GB');
const moment = time => new Date(time).toLocaleString('en-GB', { dateStyle: 'medium', timeStyle: 'short' });
const bytes = value => {
  const power = Math.max(0, Math.min(4, Math.floor(Math.log2(value || 1) / 10)));
  return `${few(value / 1024 ** power)}${[' bytes', 'K', 'M', 'G', 'T'][power]}`;
};
// Commands are in backquotes.
const withCode = text => text.split('`').map((part, at) => (at % 2 ? el('code', {}, part) : part));
const sentence = text => text && `${text[0].toUpperCase()}${text.slice(1)}.`;

// --- the status

const HEADLINES = { healthy: 'Healthy', attention: 'Needs attention', unavailable: 'Files are unavailable' };

const safety = ({ may_fail, voters, nodes }) => {
  if (may_fail == null) return 'Files can be neither read nor changed now.';
  if (2 * nodes.filter(node => node.unready).length >= voters) return 'Too few nodes are ready to store new data.';
  if (voters === 1) return 'The only node is running. If it fails, files are unavailable.';
  if (may_fail === 0) return 'All files are available, but the next failure of a node stops the cluster.';
  return `All files are available, even if ${plural(may_fail, 'more node fails', 'more nodes fail')}.`;
};

// Nodes that have joined with only an address have no name.
const machine = node => (node.host === node.address ? node.name : node.host.replace(/:7700$/, '')) || `Node ${node.id}`;
const machineOf = id => machine(overview.nodes.find(node => node.id === id));

const voter = node => {
  const state = node.error ? 'down' : node.unready ? 'unready' : node.id === overview.leader ? 'leads' : 'ready';
  return el('li', { class: state }, machine(node), el('small', {}, state === 'unready' ? 'not ready' : state));
};

const problem = ({ severity, node, what, advice }) =>
  el(
    'li',
    { class: severity },
    el('strong', {}, withCode(node ? `${machineOf(node)}: ${what}.` : sentence(what))),
    withCode(sentence(advice)),
  );

const curve = kind => {
  const values = curves.map(rates => rates[kind].per_second);
  const top = Math.max(1, ...values);
  // The first minute is stretched, so that the curve soon has a shape.
  const width = Math.max(15, values.length - 1);
  const start = width - values.length + 1;
  const line = values
    .map((value, at) => `${at ? 'L' : 'M'}${start + at},${(29 - (27 * value) / top).toFixed(1)}`)
    .join('');
  return el(
    'svg',
    { class: 'curve', viewBox: `0 0 ${width} 30`, preserveAspectRatio: 'none', 'aria-hidden': 'true' },
    el('path', { d: line && `${line}V30H${start}Z`, fill: 'currentColor', opacity: '.12' }),
    el('path', {
      d: line,
      fill: 'none',
      stroke: 'currentColor',
      'stroke-width': '1.75',
      'vector-effect': 'non-scaling-stroke',
    }),
  );
};

const speed = (title, kind) => {
  const rate = overview.rates?.[kind];
  const time =
    rate?.milliseconds == null
      ? 'None just now'
      : `${few(rate.milliseconds)} ms on average, ${bytes(rate.bytes_per_second)}/s`;
  return el(
    'section',
    {},
    el('h3', {}, title),
    el('p', { class: 'figure' }, rate ? few(rate.per_second) : '–', el('small', {}, ' /s')),
    curve(kind),
    el('p', {}, rate ? time : 'Not known yet'),
  );
};

const snapshots = all => {
  if (!all?.count) return all ? 'No snapshots' : '';
  const kept = `${plural(all.count, 'snapshot keeps', 'snapshots keep')} ${bytes(all.disk_bytes)}`;
  return `${kept}. Newest: ${all.newest}, ${moment(1000 * all.newest_seconds)}`;
};

const backups = all => {
  if (!all) return '';
  return all.newest_seconds ? `Last backup: ${moment(1000 * all.newest_seconds)}` : 'No nightly backup';
};

// Other programs fill a disk too. Nodes of earlier releases do not tell the size of their disk.
const usedPercent = ({ free_bytes: free, disk_bytes: disk, log_bytes: log }) =>
  Math.round(100 - (100 * free) / Math.max(1, disk ?? free + log));

const storage = ({ free_bytes: free, files, file_bytes: data }) => {
  const disks = overview.nodes.filter(node => node.free_bytes != null);
  if (!disks.length || free == null)
    return el('section', {}, el('h3', {}, 'Storage'), el('p', { class: 'figure' }, '–'));
  const share = Math.max(...disks.map(usedPercent));
  return el(
    'section',
    {},
    el('h3', {}, 'Storage'),
    el('p', { class: 'figure' }, `${share}%`, el('small', {}, ' of the fullest disk')),
    el(
      'svg',
      { class: share > 85 ? 'bar full' : 'bar', 'aria-hidden': 'true' },
      el('rect', { width: `${share}%`, height: '100%', rx: '4', fill: 'currentColor' }),
    ),
    el('p', {}, `${bytes(free)} free for files`),
    el('p', {}, files == null ? '' : `${plural(files, 'file or directory', 'files and directories')}, ${bytes(data)}`),
    el('p', {}, snapshots(overview.tree_snapshots)),
    el('p', {}, backups(overview.backups)),
  );
};

const ROLES = {
  leader: 'Leads',
  follower: 'Follows',
  learner: 'Copies, has no vote',
  candidate: 'Wants to lead',
  deposed: 'No longer leads',
  down: 'Does not answer',
};

const nodeRow = node => {
  const cell = (name, value) => el('td', { role: 'cell', class: 'number', 'data-name': name }, value);
  const rate = kind => (node.rates ? few(node.rates[kind].per_second) : '–');
  return el(
    'tr',
    { role: 'row' },
    el(
      'th',
      { role: 'rowheader', scope: 'row' },
      `${machine(node)}${node.witness ? ' (witness)' : ''}`,
      el('small', {}, machine(node) === `Node ${node.id}` ? node.host : `Node ${node.id}, ${node.host}`),
    ),
    el(
      'td',
      { role: 'cell' },
      el('span', { class: node.error ? 'state down' : 'state' }, ROLES[node.role] ?? node.role),
      el(
        'small',
        {},
        node.down_seconds == null
          ? (node.version ?? '')
          : `since ${moment(overview.time_ms - 1000 * node.down_seconds)}`,
      ),
    ),
    cell('Entries behind', node.lag == null ? '–' : number(node.lag)),
    cell('Free', node.free_bytes == null ? '–' : node.storage_full ? 'full' : bytes(node.free_bytes)),
    cell('Changes/s', rate('changes')),
    cell('Reads/s', rate('reads')),
  );
};

const nodes = () => {
  const heads = ['Entries behind', 'Free', 'Changes/s', 'Reads/s'].map(name =>
    el('th', { role: 'columnheader', scope: 'col', class: 'number' }, name),
  );
  return el(
    'table',
    { role: 'table', class: 'nodes', 'aria-labelledby': 'nodes' },
    el(
      'thead',
      { role: 'rowgroup' },
      el(
        'tr',
        { role: 'row' },
        ...['Node', 'State'].map(name => el('th', { role: 'columnheader', scope: 'col' }, name)),
        heads,
      ),
    ),
    el('tbody', { role: 'rowgroup' }, overview.nodes.map(nodeRow)),
  );
};

// A table of the names in `heads`; `cells` gives those of a row. `command` lists all rows.
const list = (title, { rows, more }, command, heads, cells) =>
  !rows.length
    ? []
    : [
        el('h2', { class: 'title later' }, title),
        el(
          'table',
          { class: 'list', 'aria-label': title },
          el(
            'thead',
            {},
            el(
              'tr',
              {},
              heads.map(name => el('th', { scope: 'col' }, name)),
            ),
          ),
          el(
            'tbody',
            {},
            rows.map(row =>
              el(
                'tr',
                {},
                cells(row).map(cell => el('td', {}, el('bdi', {}, cell))),
              ),
            ),
          ),
        ),
        more ? el('footer', {}, withCode(`There are more: see \`keelfs ${command}\`.`)) : null,
      ];

const users = () => {
  if (!clients?.clients) return [];
  const path = row => row.path ?? '(not visible for everybody)';
  const release = row => [row.release ?? '–', ...(row.options ? row.options.split(',') : [])].join(', ');
  const changes = row => `${few(row.changes_per_second)}/s, ${bytes(row.bytes_per_second)}/s`;
  const seen = row => {
    const ago = `${number(row.idle_seconds)} s ago`;
    return row.silent ? el('span', { class: 'state down' }, `Dead or hanging: ${ago}`) : ago;
  };
  const share = (used, limit, unit) =>
    limit == null ? unit(used) : `${unit(used)} of ${unit(limit)} (${number((100 * used) / limit)}%)`;
  return [
    ...list(
      'Mounts and other clients',
      clients.clients,
      'sessions',
      ['Client', 'Release', 'Changes', 'Last seen', 'Locked files'],
      row => [row.client, release(row), changes(row), seen(row), number(row.locked_files)],
    ),
    ...(clients.borrowed.rows.length
      ? list('Writing behind', clients.borrowed, 'sessions', ['Client', 'Delegated files', 'Others wait'], row => [
          row.client,
          number(row.inodes),
          row.awaited ? 'Yes' : 'No',
        ])
      : []),
    ...list('Locks', clients.locks, 'locks', ['File', 'Client', 'Lock'], row => [
      path(row),
      row.client,
      `${row.exclusive ? 'Exclusive' : 'Shared'}, ${row.waits ? 'waits' : 'held'}`,
    ]),
    ...list('Quotas', clients.quotas, 'quota', ['Directory', 'Data', 'Files'], row => [
      path(row),
      share(row.bytes, row.bytes_max, bytes),
      share(row.files, row.files_max, number),
    ]),
  ];
};

const status = () => {
  if (!overview) return [el('p', { class: 'muted' }, lost ? '' : 'Asking the nodes …')];
  const leader = overview.leader ? ` ${machineOf(overview.leader)} leads.` : ' No node leads.';
  return [
    el(
      'section',
      { class: `hero ${overview.state}` },
      el('h2', { 'aria-live': 'polite' }, HEADLINES[overview.state]),
      el('p', {}, safety(overview) + leader),
      el(
        'ul',
        { class: 'voters', 'aria-label': 'Nodes with a vote' },
        overview.nodes.filter(node => node.voter).map(voter),
      ),
    ),
    el('ul', { class: 'problems', 'aria-label': 'What needs attention' }, overview.problems.map(problem)),
    el('div', { class: 'figures' }, storage(overview.storage), speed('Changes', 'changes'), speed('Reads', 'reads')),
    el('h2', { class: 'title', id: 'nodes' }, 'Nodes'),
    nodes(),
    ...users(),
  ];
};

// --- the files

// Like the names in a listing, but from a URL.
const nameOf = part => {
  try {
    return decodeURIComponent(part).replace(/\p{Cc}/gu, c => `\\x${c.charCodeAt(0).toString(16).padStart(2, '0')}`);
  } catch {
    return part;
  }
};

// Ends in a slash, unless it is empty. `null`: the page shows the status.
const pathInUrl = () => {
  const [, path] = /^#\/files\/*(.*?)\/*$/.exec(location.hash) ?? [null, null];
  return path && `${path}/`;
};

const trail = path => {
  const parts = path.split('/').filter(Boolean);
  const link = (name, at) => {
    const to = parts
      .slice(0, at)
      .map(part => `${part}/`)
      .join('');
    return el(
      'li',
      {},
      el('a', { href: `#/files/${to}`, 'aria-current': at === parts.length ? 'page' : null }, el('bdi', {}, name)),
    );
  };
  return el(
    'nav',
    { 'aria-label': 'Path' },
    el(
      'ol',
      { class: 'path' },
      link('All files', 0),
      parts.map((part, at) => link(nameOf(part), at + 1)),
    ),
  );
};

const entry = (path, { name, path: own, kind, size, modified, target, readable }) => {
  const shown = el('bdi', {}, name);
  const time = new Date(modified * 1000);
  const link = !readable
    ? shown
    : kind === 'directory'
      ? el('a', { href: `#/files/${path}${own}/` }, shown, '/')
      : kind === 'file'
        ? el('a', { href: `download/${path}${own}`, download: '' }, shown)
        : shown;
  const note = target != null ? ['→ ', el('bdi', {}, target)] : readable ? [] : ['Not readable for everybody'];
  return el(
    'tr',
    {},
    el('th', { scope: 'row' }, link, note.length ? el('small', {}, ...note) : null),
    el('td', { class: 'number' }, kind === 'file' ? bytes(size) : ''),
    el(
      'td',
      { class: 'number muted' },
      Number.isNaN(time.getTime()) ? '' : el('time', { datetime: time.toISOString() }, moment(time)),
    ),
  );
};

const listing = path => {
  if (files?.path !== path) return [trail(path), el('p', { class: 'muted' }, 'Loading …')];
  if (files.error) return [trail(path), el('p', {}, files.error)];
  if (!files.entries.length) return [trail(path), el('p', { class: 'muted' }, 'This directory is empty.')];
  const more = files.more ? `Only the first ${number(files.entries.length)} entries are shown. ` : '';
  const heads = el(
    'tr',
    {},
    el('th', { scope: 'col' }, 'Name'),
    ...['Size', 'Changed'].map(name => el('th', { scope: 'col', class: 'number' }, name)),
  );
  return [
    trail(path),
    el(
      'table',
      { class: 'files' },
      el('thead', {}, heads),
      el(
        'tbody',
        {},
        files.entries.map(one => entry(path, one)),
      ),
    ),
    el('footer', {}, `${more}Files are downloaded, not opened. Nothing can be changed here.`),
  ];
};

// --- all of it

const COLOURS = { healthy: '#2a9d63', attention: '#d98a1f', unavailable: '#d0463c', lost: '#8a9794' };

const render = () => {
  const path = pathInUrl();
  const state = lost ? 'lost' : overview?.state;
  const main = document.getElementById('main');
  morph(main, el('main', { id: 'main', tabindex: '-1' }, path == null ? status() : listing(path)));
  document.querySelectorAll('header nav a').forEach((link, at) => {
    (path != null) === (at === 1) ? link.setAttribute('aria-current', 'page') : link.removeAttribute('aria-current');
  });
  document.body.className = lost ? 'old' : '';
  setText('live', received && !lost ? `Live, ${clock(received)}` : '');
  const old = received ? ` What you see is from ${clock(received)}.` : '';
  setText('lost', lost ? `${lost.why} since ${clock(lost.since)}.${old} Trying again …` : '');
  document.title = `${lost ? 'No connection' : (HEADLINES[state] ?? '…')} – keelfs`;
  const circle = `<circle cx="4" cy="4" r="3.5" fill="${COLOURS[state] ?? COLOURS.lost}"/>`;
  const icon = `<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 8 8">${circle}</svg>`;
  const link = document.querySelector('link[rel=icon]');
  const href = `data:image/svg+xml,${encodeURIComponent(icon)}`;
  if (link.href !== href) link.href = href;
};

const ask = async url => {
  const response = await fetch(url, { signal: AbortSignal.timeout(TIMEOUT) });
  const text = await response.text();
  if (!response.ok) throw Object.assign(new Error(text), { answered: true });
  return JSON.parse(text);
};

const loadFiles = async () => {
  const path = pathInUrl();
  if (path == null) return;
  const at = Date.now();
  try {
    const found = await ask(`list/${path}`);
    // The user may have gone on.
    if (pathInUrl() !== path) return;
    files = { path, at, ...found };
  } catch (error) {
    if (pathInUrl() !== path) return;
    // Without a connection, the old listing stays.
    if (error.answered || files?.path !== path)
      files = { path, at, error: error.answered ? error.message : 'There is no connection.' };
  }
  render();
};

const loadClients = async () => {
  const at = Date.now();
  clients = { ...clients, at };
  clients = { at, ...(await ask('clients').catch(() => (lost ? clients : {}))) };
  render();
};

const update = async () => {
  clearTimeout(timer);
  try {
    overview = await ask('overview');
    [received, lost] = [Date.now(), null];
    if (overview.rates) curves = [...curves, overview.rates].slice(-CURVE_POINTS);
  } catch (error) {
    lost ??= {
      since: Date.now(),
      why: error.answered ? `This node answers “${error.message}”` : 'No connection to this node',
    };
  }
  render();
  if (files && Date.now() - files.at > FILES_INTERVAL) loadFiles();
  if (pathInUrl() == null && !(Date.now() - clients?.at < FILES_INTERVAL)) loadClients();
  clearTimeout(timer);
  timer = setTimeout(update, document.hidden ? HIDDEN_INTERVAL : overview?.rates ? INTERVAL : INTERVAL / 2);
};

addEventListener('hashchange', () => {
  render();
  loadFiles();
  scrollTo(0, 0);
  document.getElementById('main').focus();
});
document.addEventListener('visibilitychange', () => document.hidden || update());
document.querySelector('.skip').addEventListener('click', event => {
  event.preventDefault();
  document.getElementById('main').focus();
});
render();
update();
loadFiles();
