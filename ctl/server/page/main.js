// The frame around every view: navigation, the warning that state is old, and the choice of the view by the address.
import { render } from "preact";
import { useEffect, useLayoutEffect, useReducer, useRef } from "preact/hooks";
import { isFinished } from "./actions.js";
import { signOut, start } from "./connection.js";
import { time } from "./format.js";
import { html } from "./html.js";
import { Empty, Heading, Sentence } from "./parts/basics.js";
import { Icon } from "./parts/icons.js";
import { Tray } from "./parts/tasks.js";
import { isAdmin, isCurrent, operatesCluster, seesCluster, staleSince, state, subscribe, update } from "./store.js";
import { BackupSetupView } from "./views/backup-setup.js";
import { BoardView } from "./views/board.js";
import { DataView } from "./views/data.js";
import { EventsView } from "./views/events.js";
import { GuestView } from "./views/guest.js";
import { GuestsView } from "./views/guests.js";
import { ImagesView } from "./views/images.js";
import { NewGuestView } from "./views/new-guest.js";
import { NotificationSetupView } from "./views/notification-setup.js";
import { NotificationsView } from "./views/notifications.js";
import { OverviewView } from "./views/overview.js";
import { ServicesView } from "./views/services.js";
import { SignInView } from "./views/sign-in.js";
import { TasksView } from "./views/tasks.js";
import { TokensView } from "./views/tokens.js";

const THEME_KEY = "hearth.theme";
const SYSTEM_IS_DARK = matchMedia("(prefers-color-scheme: dark)");

/** @type {{ id: string, label: string, icon: import("./parts/icons.js").IconName, needsCluster?: boolean }[]} */
const SECTIONS = [
  { id: "", label: "Overview", icon: "overview" },
  { id: "guests", label: "Guests", icon: "guest" },
  { id: "services", label: "Services", icon: "service", needsCluster: true },
  { id: "images", label: "Images", icon: "image", needsCluster: true },
  { id: "data", label: "Data", icon: "data", needsCluster: true },
  { id: "events", label: "Events", icon: "event" },
  { id: "tasks", label: "Tasks", icon: "task" },
];

/** The parts of an address such as #/guests/web/console?search=x. */
function route() {
  const [path, query] = location.hash.slice(2).split("?");
  const decode = (/** @type {string} */ part) => new URLSearchParams(`part=${part}`).get("part") ?? "";
  const [section = "", name = "", tab = ""] = path.split("/").map(decode);
  return { section, name, tab, query: new URLSearchParams(query) };
}

function View() {
  const { section, name, tab, query } = route();
  if (section === "events") return html`<${EventsView} key=${location.hash} query=${query} />`;
  if (section === "tasks") return html`<${TasksView} />`;
  if (section === "tokens" && isAdmin()) return html`<${TokensView} />`;
  if (section === "notifications" && name === "setup" && isAdmin()) {
    return html`<${NotificationSetupView} key=${tab} name=${tab} />`;
  }
  if (section === "notifications" && seesCluster()) return html`<${NotificationsView} />`;
  const status = state.overview?.status;
  if (!status) {
    const title = state.overview?.unreachable ? "No board has answered yet" : "Asking the boards…";
    return html`<${Heading} title="Overview" /><section class="card"><${Empty} icon="board"
      title=${title} /></section>`;
  }
  if (section === "guests" && name) return html`<${GuestView} key=${name} status=${status} name=${name} tab=${tab} />`;
  if (section === "guests") return html`<${GuestsView} status=${status} />`;
  if (section === "boards") return html`<${BoardView} key=${name} status=${status} name=${name} />`;
  if (section === "services" && seesCluster()) return html`<${ServicesView} status=${status} />`;
  if (section === "images" && seesCluster()) return html`<${ImagesView} />`;
  if (section === "data" && name === "setup" && isAdmin()) return html`<${BackupSetupView} />`;
  if (section === "data" && seesCluster()) return html`<${DataView} status=${status} />`;
  if (section === "new" && operatesCluster()) return html`<${NewGuestView} status=${status} kind=${name} />`;
  return html`<${OverviewView} status=${status} />`;
}

/** Says so when the server or the cluster is out of reach. */
function Outage() {
  const outage = state.overview?.unreachable;
  const since = state.overview?.status ? `This is the state of ${time(staleSince())}. ` : "";
  const [title, text] =
    state.link === "lost"
      ? ["The server is out of reach.", `${since}Guests do not depend on it. Trying again…`]
      : outage
        ? ["The cluster is out of reach.", `${since}The server reports: ${outage.trouble}`]
        : [];
  return html`<div role="alert" class="outage-slot">
    ${text &&
      html`<p class="outage">
        <${Icon} name="alert" /><span><strong>${title}</strong> <${Sentence} text=${text} /></span>
      </p>`}
  </div>`;
}

/** @param {{ user: User }} props */
function Sidebar({ user }) {
  const { section } = route();
  const current = { boards: "", new: "guests", notifications: "events" }[section] ?? section;
  const running = [...state.tasks.values()].filter((task) => !isFinished(task)).length;
  const troubles = isCurrent() ? state.overview?.status?.troubles.length : 0;
  /** @type {Record<string, number | undefined>} */
  const counts = { "": troubles, tasks: running };
  const isDark = document.documentElement.dataset.theme === "dark";
  return html`<header class="sidebar">
    <a class="brand" href="#/">
      <img src="/icon.svg" alt="" width="32" height="32" />
      <span>
        <strong>Hearth ${state.overview?.status?.tool_version}</strong>
        <small>${state.overview?.cluster}${state.overview?.status?.lab && " · lab"}</small>
      </span>
    </a>
    <nav aria-label="Sections">
      ${SECTIONS.filter((it) => seesCluster() || !it.needsCluster).map(({ id, label, icon }) => html`
        <a href="#/${id}" aria-current=${id === current ? "page" : undefined}>
          <${Icon} name=${icon} /><span>${label}</span>
          ${!!counts[id] && html`<span class="count ${id ? "busy" : "warn"}">${counts[id]}</span>`}
        </a>`)}
    </nav>
    <div class="account">
      <span><strong>${user.name}</strong><small>${user.role}</small></span>
      ${isAdmin() && html`<a class="button plain" href="#/tokens" aria-label="Tokens" title="Tokens">
        <${Icon} name="key" />
      </a>`}
      <button type="button" class="plain" aria-label="Dark theme" title="Dark theme" aria-pressed=${isDark}
        onClick=${() => chooseTheme(!isDark)}><${Icon} name="theme" /></button>
      <button type="button" class="plain" aria-label="Sign out" title="Sign out"
        onClick=${signOut}><${Icon} name="leave" /></button>
    </div>
  </header>`;
}

function App() {
  const [, redraw] = useReducer((/** @type {number} */ count) => count + 1, 0);
  useLayoutEffect(() => subscribe(() => redraw(undefined)), []);
  const { section, name } = route();
  const isFirstView = useRef(true);
  const focusHeading = () => document.querySelector("h1")?.focus({ preventScroll: true });
  useEffect(() => {
    // As after loading a page, a screen reader and the keyboard start at the top of the new view.
    if (!isFirstView.current) focusHeading();
    isFirstView.current = false;
    scrollTo(0, 0);
  }, [section, name]);
  if (state.user === null) return html`<${SignInView} />`;
  if (state.user === undefined) {
    return html`<main class="sign-in"><h1 class="hidden-text">Hearth</h1><${Outage} /></main>`;
  }
  return html`
    <button type="button" class="skip" onClick=${focusHeading}>Skip to the content</button>
    <${Sidebar} user=${state.user} />
    <main>
      <${Outage} />
      <div class="view stack ${isCurrent() ? "" : "stale"}"><${View} /></div>
      <${Tray} hidesTasks=${section === "tasks"} />
    </main>`;
}

/**
 * Choosing the system's theme follows the system again.
 * @param {boolean} isDark
 */
function chooseTheme(isDark) {
  if (isDark === SYSTEM_IS_DARK.matches) localStorage.removeItem(THEME_KEY);
  else localStorage.setItem(THEME_KEY, isDark ? "dark" : "light");
  applyTheme();
}

function applyTheme() {
  document.documentElement.dataset.theme =
    localStorage.getItem(THEME_KEY) ?? (SYSTEM_IS_DARK.matches ? "dark" : "light");
  update();
}

SYSTEM_IS_DARK.addEventListener("change", applyTheme);
// A new link may be pasted into a tab that shows the page already.
addEventListener("hashchange", () => (location.hash.startsWith("#login=") ? start() : update()));
applyTheme();
render(html`<${App} />`, /** @type {HTMLElement} */ (document.getElementById("app")));
start();
