// Running durations, keyboard shortcuts and charts. Without scripts, the pages still work but are static.
(() => {
  "use strict";
  const root = document.documentElement;
  const zh = root.lang.startsWith("zh");
  const on = (name, handler, target = document) => target.addEventListener(name, handler);
  const find = (selector) => document.querySelector(selector);

  // Apply the theme before the first paint, and pass the user's time zone to the server.
  root.classList.add("js");
  const system = matchMedia("(prefers-color-scheme: dark)");
  const explicitTheme = root.matches(".light, .dark");
  const applyTheme = () => explicitTheme || root.classList.toggle("dark", system.matches);
  applyTheme();
  on("change", () => { applyTheme(); drawPlots(true); }, system);

  const zone = "zone=" + Intl.DateTimeFormat().resolvedOptions().timeZone;
  const zoneSaved = () => document.cookie.split("; ").includes(zone);
  if (!zoneSaved()) {
    document.cookie = zone + "; samesite=lax; max-age=31536000";
    if (zoneSaved()) location.reload();
  }

  // Durations are computed from the server's clock, because the browser's may be wrong.
  const arrived = performance.timeOrigin + performance.getEntriesByType("navigation")[0].responseStart;
  const clockOffset = Date.parse(root.dataset.now) - arrived;
  const units = zh ? ["秒", "分", "小时", "天"] : ["s", "m", "h", "d"];
  const sizes = [1, 60, 3600, 86400];
  function formatDuration(seconds) {
    const s = Math.max(seconds, 0);
    if (s < 10 && s % 1) return (Math.floor(s * 10) / 10).toFixed(1) + units[0];
    if (s < 60) return Math.floor(s) + units[0];
    const i = s < 3600 ? 1 : s < 86400 ? 2 : 3;
    const rest = String(Math.floor((s % sizes[i]) / sizes[i - 1])).padStart(2, "0");
    return Math.floor(s / sizes[i]) + units[i] + (zh ? "" : " ") + rest + units[i - 1];
  }
  function tick() {
    const now = Date.now() + clockOffset;
    for (const t of document.querySelectorAll("time[data-ticks]")) {
      const age = (now - Date.parse(t.dateTime)) / 1000;
      t.textContent = formatDuration(t.dataset.ticks === "up" ? age : Math.ceil(-age));
    }
  }
  setInterval(() => root.dataset.connection === "live" && tick(), 1000); // otherwise the hold or wait may be over

  // Behind a proxy, only the browser knows the daemon's public URL for the sample command.
  function fixStoreURL() {
    const command = find(".page-locks .no-rows code:last-of-type");
    const url = new URL(".", location).href.replace("http", "holdfast").slice(0, -1);
    const isShellWord = /^[\w.:/[\]-]+$/.test(url);
    if (command && isShellWord) command.textContent = command.textContent.replace(/holdfasts?:\S+/, url);
  }

  // The console's tabs share their login and language, so each loads again when a newer page differs in either.
  const tabs = new BroadcastChannel(new URL(".", location).pathname);
  const shared = root.dataset.login + " " + root.lang;
  tabs.postMessage(shared);
  on("message", ({ data }) => data === shared || location.replace(location.pathname + location.search), tabs);

  let form, focus; // as of the start of the current swap
  on("htmx:before:swap", (e) => {
    form = find(".break[open]");
    focus = document.activeElement;
    // htmx would move the focus back to such an element with every update.
    for (const tree of [document, ...e.detail.tasks.map((task) => task.fragment)]) {
      for (const element of tree.querySelectorAll("[autofocus]")) element.autofocus = false;
    }
  });
  on("htmx:after:swap", () => {
    tick();
    drawPlots();
    fixStoreURL();
    if (focus?.isConnected && document.activeElement === document.body) focus.focus({ preventScroll: true });
    if (form && !form.isConnected) {
      find("#changed").hidden = false;
      find("#changed").focus();
    }
  });
  on("input", (e) => e.target.matches("[type=search]") && find(".break[open]")?.removeAttribute("open"));

  // Keyboard shortcuts and inline forms.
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
    if (e.target.matches(".break a")) { e.preventDefault(); close(e.target.closest("details")); }
    if (e.target.matches(".break summary")) {
      const input = e.target.parentElement.querySelector(".input");
      const tryFocus = (tries) => { // the input cannot take focus until it is rendered
        input.focus();
        if (tries && !input.matches(":focus")) requestAnimationFrame(() => tryFocus(tries - 1));
      };
      tryFocus(60);
    }
  });

  // Charts. Series are labeled inline instead of in a legend.
  function drawPlots(force) {
    for (const box of document.querySelectorAll(".plot")) {
      if (!force && box.drawn === box.dataset.plot) continue;
      box.plot?.destroy();
      box.drawn = box.dataset.plot;
      box.plot = createPlot(box, JSON.parse(box.drawn));
    }
  }
  function createPlot(box, data) {
    const color = (name) => { box.style.color = `var(--${name})`; return getComputedStyle(box).color; };
    const quiet = color("muted-foreground"), font = "12px " + getComputedStyle(box).fontFamily;
    const fills = { held: color("held"), warn: color("warn-fill") };
    const textColors = { held: color("held"), warn: color("warn") };
    const grid = { stroke: color("grid"), width: 1 }, soft = color("warn-soft"), ratio = devicePixelRatio;
    const short = (s) => s < 60 ? s + (s ? units[0] : "") : s < 3600 ? +(s / 60).toFixed(1) + units[1] : +(s / 3600).toFixed(1) + units[2];
    const labels = (u) => {
      const { ctx, bbox } = u;
      const text = (label, x, y) => ctx.fillText(label, bbox.left + x * ratio, y);
      ctx.save();
      ctx.font = font.replace("12", 12 * ratio);
      ctx.textAlign = "left";
      ctx.textBaseline = "bottom";
      let above = Infinity; // the position of the previous label, which the next must not overlap
      for (const line of data.lines.toReversed()) {
        const top = Math.max(...line.y.slice(0, Math.ceil(line.y.length / 5)));
        above = Math.min(u.valToPos(top, "y", true) - 4 * ratio, above - 15 * ratio);
        ctx.fillStyle = textColors[line.kind];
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
    const counts = [1, 10, 100, 1e3, 1e4, 1e5, 1e6].flatMap((n) => [n, 2 * n, 5 * n]); // never half a lock
    return new uPlot({
      width: box.clientWidth, height: box.clientHeight, legend: { show: false }, cursor: { show: false },
      padding: [8, 18, 0, 0], // leaves room for a time label at the right edge
      scales: { y: { range: (u, min, max) => [0, Math.max(max * 1.15, (data.limit || 0) * 1.5, 1)] } },
      series: [{}, ...data.lines.map((line) => ({
        stroke: fills[line.kind], width: 1.5, points: { show: false }, fill: data.limit ? soft : undefined,
      }))],
      axes: [
        { stroke: quiet, font, size: 28, space: 70, grid: { show: false }, ticks: { show: false },
          values: (u, at) => at.map((t) => new Date(t * 1000).toTimeString().slice(0, 5)) },
        { stroke: quiet, font, size: 40, space: 45, grid, ticks: { show: false },
          incrs: data.unit === "s" ? [1, 2, 5, 10, 30, 60, 120, 300, 600, 1800, 3600, 7200, 21600, 86400] : counts,
          values: (u, at) => at.map(data.unit === "s" ? short : (n) => n.toLocaleString()) },
      ],
      hooks: { draw: [labels] },
    }, [data.x, ...data.lines.map((line) => line.y)], box);
  }
  let resized;
  on("resize", () => { clearTimeout(resized); resized = setTimeout(() => drawPlots(true), 200); }, window);
  on("DOMContentLoaded", () => { tick(); drawPlots(); fixStoreURL(); find("[autofocus]")?.focus(); });
})();
