// The console's script. Without it the pages can be read, but they stand still.
(() => {
  "use strict";
  const root = document.documentElement;
  const zh = root.lang.startsWith("zh");
  const on = (name, act, where = document) => where.addEventListener(name, act);
  const find = (selector) => document.querySelector(selector);

  // Before the first paint: the theme, and the reader's time zone for the server.
  root.classList.add("js");
  const system = matchMedia("(prefers-color-scheme: dark)");
  const chosen = root.matches(".light, .dark");
  const paint = () => chosen || root.classList.toggle("dark", system.matches);
  paint();
  on("change", () => { paint(); plots(true); }, system);

  const zone = "zone=" + -new Date().getTimezoneOffset();
  const known = () => document.cookie.split("; ").includes(zone);
  if (!known()) {
    document.cookie = zone + "; samesite=lax; max-age=31536000";
    if (known()) location.reload();
  }

  // Ages grow by the server's clock: this one may be wrong.
  const arrived = performance.timeOrigin + performance.getEntriesByType("navigation")[0].responseStart;
  const ahead = Date.parse(root.dataset.now) - arrived;
  const units = zh ? ["秒", "分", "小时", "天"] : ["s", "m", "h", "d"];
  const sizes = [1, 60, 3600, 86400];
  function took(seconds) {
    const s = Math.max(seconds, 0);
    if (s < 10 && s % 1) return (Math.floor(s * 10) / 10).toFixed(1) + units[0];
    if (s < 60) return Math.floor(s) + units[0];
    const i = s < 3600 ? 1 : s < 86400 ? 2 : 3;
    const rest = String(Math.floor((s % sizes[i]) / sizes[i - 1])).padStart(2, "0");
    return Math.floor(s / sizes[i]) + units[i] + (zh ? "" : " ") + rest + units[i - 1];
  }
  function tick(all) {
    const now = Date.now() + ahead;
    for (const t of document.querySelectorAll("time[data-ticks]")) {
      if (paused && t.textContent && !all) continue;
      const age = (now - Date.parse(t.dateTime)) / 1000;
      t.textContent = took(t.dataset.ticks === "up" ? age : Math.ceil(-age));
    }
  }
  setInterval(tick, 1000);

  // The stream, and the button that pauses it.
  let paused = false, connection, gone;
  const clock = () => new Date().toTimeString().slice(0, 8);
  function show(text) {
    const live = find("#live");
    live.setAttribute("aria-pressed", !paused);
    live.classList.toggle("gone", !!gone);
    live.lastElementChild.textContent = text || live.dataset.live;
  }
  on("htmx:sse:before:connection", (e) => paused && e.preventDefault());
  on("htmx:sse:after:connection", (e) => { connection = e.detail.connection; gone = ""; show(); });
  on("htmx:sse:error", (e) => {
    if ([401, 403].includes(e.detail.status)) location.reload(); // signed out meanwhile
    gone ||= clock();
    const { gone: since, again } = find("#live").dataset;
    if (!paused) show(zh ? `${since} ${gone}，${again}` : `${since} ${gone}, ${again}`);
  });
  on("click", (e) => {
    if (!e.target.closest("#live")) return;
    paused = !paused;
    show(paused && find("#live").dataset.paused + " " + clock());
    if (paused) connection?.reader?.cancel();
    else htmx.trigger(".stream", "resume");
  });

  // While somebody points at the table or is in it, no row moves: those that left turn grey, new ones wait.
  let next = "", mouse = false; // a finger leaves no pointer behind
  const busy = () => {
    const rows = find("#list tbody");
    return rows && ((mouse && rows.matches(":hover")) || rows.contains(document.activeElement));
  };
  function still(list) {
    next = list.outerHTML;
    const note = find("#fresh"), old = find("#list table"), fresh = new Map();
    for (const row of list.querySelectorAll("tbody tr")) fresh.set(row.id, row);
    const table = old.cloneNode(true);
    for (const row of table.tBodies[0].rows) {
      if (fresh.has(row.id)) {
        row.replaceWith(fresh.get(row.id));
        fresh.delete(row.id);
      } else if (!row.matches(".gone")) {
        row.classList.add("gone");
        row.querySelector(".held, .state").textContent = note.dataset.gone;
      }
    }
    list.querySelector("table, .empty").replaceWith(table);
    note.textContent = fresh.size ? fresh.size + " " + note.dataset.new : "";
  }
  function move() {
    if (!next || busy()) return;
    const text = next;
    next = find("#fresh").textContent = "";
    htmx.swap({ text, target: find("#list"), sourceElement: find("#list"), swap: "outerMorph" });
  }
  on("pointerover", (e) => { mouse = e.pointerType === "mouse"; });
  for (const name of ["pointerover", "focusin", "focusout"]) on(name, () => setTimeout(move));
  on("pointerleave", () => setTimeout(move), root);

  let form, focus; // that are there before a swap
  on("htmx:before:swap", (e) => {
    form = find(".free[open]");
    focus = document.activeElement;
    for (const { fragment } of e.detail.tasks) {
      const list = fragment.querySelector("#list");
      if (list && find("#fresh") && busy()) still(list);
    }
  });
  on("htmx:after:swap", () => {
    tick();
    plots();
    if (focus?.isConnected && document.activeElement === document.body) focus.focus({ preventScroll: true });
    if (form && !form.isConnected) find("#changed").hidden = false;
  });

  // Keys, and forms that open in place.
  on("keydown", (e) => {
    const typing = e.target.matches("input");
    const open = e.target.closest("details[open]");
    if (e.key === "/" && !typing && find("[type=search]")) {
      e.preventDefault();
      find("[type=search]").focus();
    } else if (e.key === "Escape" && e.target.matches("[type=search]")) {
      e.target.value = "";
      e.target.dispatchEvent(new Event("input", { bubbles: true }));
    } else if (e.key === "Escape" && open) close(open);
  });
  function close(details) {
    details.open = false;
    details.firstElementChild.focus();
  }
  on("click", (e) => {
    const menu = find(".menu[open]");
    if (menu && !menu.contains(e.target)) menu.open = false;
    if (e.target.matches(".free a")) { e.preventDefault(); close(e.target.closest("details")); }
  });

  document.addEventListener("toggle", ({ target }) => {
    if (!target.matches(".free[open]") || target.querySelector("input:focus, [autofocus]")) return;
    const input = target.querySelector(".input");
    const enter = (tries) => { // until it can be seen
      input.focus();
      if (tries && !input.matches(":focus")) requestAnimationFrame(() => enter(tries - 1));
    };
    enter(60);
  }, true);

  // Charts. Their lines are labelled in the picture.
  function plots(again) {
    for (const box of document.querySelectorAll(".plot")) {
      if (!again && box.drawn === box.dataset.plot) continue;
      box.plot?.destroy();
      box.drawn = box.dataset.plot;
      box.plot = plot(box, JSON.parse(box.drawn));
    }
  }
  function plot(box, data) {
    const color = (name) => { box.style.color = `var(--${name})`; return getComputedStyle(box).color; };
    const quiet = color("muted-foreground"), font = "12px " + getComputedStyle(box).fontFamily;
    const fills = { held: color("held"), warn: color("warn-fill") }, words = { held: color("held"), warn: color("warn") };
    const grid = { stroke: color("grid"), width: 1 }, soft = color("warn-soft"), ratio = devicePixelRatio;
    const short = (s) => s < 60 ? s + (s ? units[0] : "") : s < 3600 ? +(s / 60).toFixed(1) + units[1] : +(s / 3600).toFixed(1) + units[2];
    const labels = (u) => {
      const { ctx, bbox } = u;
      const text = (words, x, y) => ctx.fillText(words, bbox.left + x * ratio, y);
      ctx.save();
      ctx.font = font.replace("12", 12 * ratio);
      ctx.textAlign = "left";
      ctx.textBaseline = "bottom";
      let above = Infinity; // the label of the line below, which this one must not meet
      for (const line of data.lines.toReversed()) {
        const top = Math.max(...line.y.slice(0, Math.ceil(line.y.length / 5)));
        above = Math.min(u.valToPos(top, "y", true) - 4 * ratio, above - 15 * ratio);
        ctx.fillStyle = words[line.kind];
        text(line.label, 6, above);
      }
      if (data.limit) {
        const y = u.valToPos(data.limit, "y", true);
        ctx.fillStyle = ctx.strokeStyle = quiet;
        text(data.limitLabel, 6, y - 2 * ratio);
        ctx.setLineDash([2 * ratio, 2 * ratio]);
        ctx.lineWidth = ratio;
        ctx.beginPath();
        ctx.moveTo(bbox.left, y);
        ctx.lineTo(bbox.left + bbox.width, y);
        ctx.stroke();
      }
      ctx.restore();
    };
    return new uPlot({
      width: box.clientWidth, height: box.clientHeight, legend: { show: false }, padding: [8, 0, 0, 0], cursor: { show: false },
      tzDate: (t) => uPlot.tzDate(new Date(t * 1000), "Etc/UTC"),
      scales: { y: { range: (u, min, max) => [0, Math.max(max * 1.15, (data.limit || 0) * 1.5, 1)] } },
      series: [{}, ...data.lines.map((line) => ({
        stroke: fills[line.kind], width: 1.5, points: { show: false }, fill: data.limit ? soft : undefined,
      }))],
      axes: [
        { stroke: quiet, font, size: 28, space: 70, grid: { show: false }, ticks: { show: false },
          values: (u, at) => at.map((t) => new Date(t * 1000).toISOString().slice(11, 16)) },
        { stroke: quiet, font, size: 40, space: 45, grid, ticks: { show: false },
          incrs: data.unit === "s" ? [1, 2, 5, 10, 30, 60, 120, 300, 600, 1800, 3600, 7200, 21600, 86400] : undefined,
          values: (u, at) => at.map(data.unit === "s" ? short : (n) => n.toLocaleString()) },
      ],
      hooks: { draw: [labels] },
    }, [data.x.map((t) => t + data.zone * 60), ...data.lines.map((line) => line.y)], box);
  }
  let resized;
  on("resize", () => { clearTimeout(resized); resized = setTimeout(() => plots(true), 200); }, window);
  on("DOMContentLoaded", () => { tick(true); plots(); });
})();
