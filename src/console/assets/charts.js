// Draws each graph of a page with uPlot, from the table that is its text alternative.

const HEIGHT = 170;
const COLORS = ["--accent", "--good"];
const plots = new Map();

const color = (name) => getComputedStyle(document.body).getPropertyValue(name);
const seconds = (element) => Date.parse(element.querySelector("time").dateTime) / 1000;

/** The times, and the values of each series. */
function read(figure) {
  const rows = [...figure.querySelectorAll("details tbody tr")];
  const value = (row, place) => (row.cells[place].textContent === "" ? null : Number(row.cells[place].textContent));
  const series = [...figure.querySelectorAll("details thead th")].slice(1);
  return [rows.map(seconds), ...series.map((_, place) => rows.map((row) => value(row, place + 1)))];
}

/** A dashed line for each change by a person. */
function drawMarks(figure, { ctx, bbox, valToPos }) {
  ctx.save();
  ctx.strokeStyle = color("--weak");
  ctx.lineWidth = 1.5 * devicePixelRatio;
  ctx.setLineDash([4 * devicePixelRatio, 3 * devicePixelRatio]);
  ctx.beginPath();
  for (const mark of figure.querySelectorAll(".marks li")) {
    const x = valToPos(seconds(mark), "x", true);
    ctx.moveTo(x, bbox.top);
    ctx.lineTo(x, bbox.top + bbox.height);
  }
  ctx.stroke();
  ctx.restore();
}

function create(figure, area) {
  const clock = (options) => new Intl.DateTimeFormat(document.documentElement.lang, { hour: "2-digit", minute: "2-digit", hourCycle: "h23", ...options });
  const [minute, second] = [clock(), clock({ second: "2-digit" })];
  const axis = { font: "11px system-ui, sans-serif", stroke: () => color("--quiet"), grid: { stroke: () => color("--line"), width: 1 }, ticks: { show: false } };
  const labels = [...figure.querySelectorAll("details thead th")].map((head) => head.textContent);
  const series = labels.slice(1).map((label, place) => ({
    label,
    stroke: () => color(COLORS[place]),
    fill: place === labels.length - 2 ? () => `${color(COLORS[place])}1f` : undefined,
    width: 2,
    value: (plot, value, index, cursor) => (cursor === null ? plot.data[index].findLast((one) => one !== null) : value)?.toLocaleString("en") ?? "–",
    paths: uPlot.paths.stepped({ align: 1 }),
    // A value between two gaps has no line.
    points: { show: (plot, index) => plot.data[index].includes(null), size: 5 },
  }));
  // At least a minute, with room on the right for what happened just now.
  const period = ({ data: [times] }) => {
    const length = Math.max(times.at(-1) - times[0], 60);
    return [times.at(-1) - length, times.at(-1) + length / 50];
  };
  const options = {
    width: area.clientWidth,
    height: HEIGHT,
    cursor: { y: false, drag: { x: false } },
    scales: { x: { range: period }, y: { range: (_, low, high) => [0, Math.max(1, high * 1.1)] } },
    // Unless the pointer is over the graph, the legend has the newest values.
    series: [{ label: labels[0], value: (plot, at) => second.format((at ?? plot.data[0].at(-1) ?? Date.now() / 1000) * 1000) }, ...series],
    axes: [
      { ...axis, size: 26, space: 80, values: (_, all, axis, space, step) => all.map((at) => (step < 60 ? second : minute).format(at * 1000)) },
      { ...axis, size: 52, incrs: [0, 1, 2, 3, 4, 5, 6].flatMap((power) => [1, 2, 5].map((step) => step * 10 ** power)) },
    ],
    hooks: { draw: [(plot) => drawMarks(figure, plot)] },
  };
  return new uPlot(options, read(figure), area);
}

function draw() {
  for (const [figure, plot] of plots) {
    if (!figure.isConnected) plots.delete(figure) && plot.destroy();
  }
  for (const figure of document.querySelectorAll("figure.chart")) {
    const area = figure.querySelector(".plot");
    if (!plots.has(figure)) plots.set(figure, create(figure, area));
    plots.get(figure).setData(read(figure));
    plots.get(figure).setSize({ width: area.clientWidth, height: HEIGHT });
  }
}

document.addEventListener("refreshed", draw);
addEventListener("resize", draw);
matchMedia("(prefers-color-scheme: dark)").addEventListener("change", draw);
draw();
