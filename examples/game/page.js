const SILENCE_TIMEOUT = 10_000;

const query = new URLSearchParams(location.search);
const me = query.get('player') ?? (sessionStorage.player ??= `Player ${Math.floor(Math.random() * 10_000)}`);
const seat = new URLSearchParams({ room: query.get('room') ?? 'lobby', player: me });
const element = id => document.getElementById(id);
const hosts = [];
/** Where the player has pointed since the last frame. */
let pointed;

element('field').onpointermove = element('field').onpointerdown = ({ clientX, clientY }) => {
  const { x, y } = new DOMPoint(clientX, clientY).matrixTransform(element('field').getScreenCTM().inverse());
  pointed = { x: Math.round(x), y: Math.round(y) };
};
connect();

function connect(failures = 0) {
  const socket = new WebSocket(`${location.origin.replace('http', 'ws')}/play?${seat}`);
  let watchdog = setTimeout(reconnect, SILENCE_TIMEOUT);
  let frames = 0;
  let target;
  socket.onclose = reconnect;
  socket.onmessage = ({ data }) => {
    failures = 0;
    clearTimeout(watchdog);
    watchdog = setTimeout(reconnect, SILENCE_TIMEOUT);
    const frame = JSON.parse(data);
    draw(frame);

    // The target is also the heartbeat. Frames trigger it, because a hidden tab's timers are throttled.
    target = pointed ?? target ?? frame.room.players[me]?.target;
    if (target && (pointed || ++frames % 20 === 0)) socket.send(JSON.stringify(target));
    pointed = null;
  };

  function reconnect() {
    clearTimeout(watchdog);
    socket.onclose = null;
    socket.close();
    document.body.className = 'offline';
    element('status').textContent = 'Reconnecting…';
    setTimeout(connect, Math.random() * Math.min(250 * 2 ** failures, 5000), failures + 1);
  }
}

function draw({ member, room }) {
  if (member !== hosts.at(-1)) hosts.push(member);
  document.body.className = '';
  document.body.style.setProperty('--hue', member * 137);
  element('host').textContent = `Member ${member}`;
  element('history').textContent = hosts.length > 1 ? `Moved ${hosts.slice(-5).join(' → ')}` : 'Not moved yet';
  element('status').textContent = `Tick ${room.ticks.toLocaleString('en')}`;
  element('coins').setAttribute('d', room.coins.map(({ x, y }) => `M${x} ${y}h0`).join(''));

  const players = Object.entries(room.players);
  if (players.length !== element('players').children.length) {
    element('players').replaceChildren(...players.map(() => document.querySelector('defs g').cloneNode(true)));
  }
  for (const [index, [name, player]] of players.entries()) {
    const figure = styled(element('players').children[index], name, player);
    figure.style.translate = `${player.position.x}px ${player.position.y}px`;
    figure.lastChild.textContent = name;
  }
  element('scores').replaceChildren(...players.sort(([, one], [, other]) => other.score - one.score).map(scoreRow));
}

function scoreRow([name, player]) {
  const row = styled(document.createElement('li'), name, player);
  const score = Object.assign(document.createElement('b'), { textContent: player.score });
  row.append(name === me ? `${name} (you)` : name, score);
  return row;
}

function styled(node, name, player) {
  node.style.setProperty('--hue', [...name].reduce((hue, letter) => (hue + letter.codePointAt(0)) * 137 % 360, 0));
  node.classList.toggle('me', name === me);
  // After a move, all players are absent for a moment.
  node.classList.toggle('absent', player.absent_ticks > 20);
  return node;
}
