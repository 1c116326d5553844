// What has stopped in Funker itself. The gateway answers, as the process behind the other answers may be gone.
import { useEffect, useState } from "preact/hooks";
import { duration } from "../format.js";
import { html, marked } from "../html.js";
import { key } from "../auth.js";

const SECONDS = 5;

export function Controller({ me }) {
  const [problems, setProblems] = useState([]);
  useEffect(() => {
    const look = async () => {
      if (document.hidden || !key.get()) return;
      const request = { headers: { authorization: `Bearer ${key.get()}` } };
      const response = await fetch("/page/controller", request).catch(() => null); // the page's frame says so
      if (response?.ok) setProblems(await response.json());
    };
    look();
    const timer = setInterval(look, SECONDS * 1000);
    return () => clearInterval(timer);
  }, []);
  return problems.map(({ kind, says, remedy, age_s }) => html`
    <div key=${kind + says} class="problem bad" role="alert">
      <div>
        <p class="says">${says}${age_s > 0 && `, for ${duration(age_s * 1000)}`}</p>
        <p>${marked(remedy)}</p>
      </div>
      ${me.may.fleet && html`<a class="button" href="#/nodes">See the nodes</a>`}
    </div>`);
}
