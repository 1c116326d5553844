// Shows the controller's conditions. They come from the gateway, because the job service may be down.
import { useEffect, useState } from "preact/hooks";
import { duration } from "../format.js";
import { html, withInlineCode } from "../html.js";
import { key } from "../auth.js";

const POLL_INTERVAL_S = 5;

export function ControllerStatus({ me }) {
  const [conditions, setConditions] = useState([]);
  useEffect(() => {
    const poll = async () => {
      if (document.hidden || !key.get()) return;
      const request = { headers: { authorization: `Bearer ${key.get()}` } };
      const response = await fetch("/page/controller", request).catch(() => null); // the top bar reports a lost connection
      if (response?.ok) setConditions(await response.json());
    };
    poll();
    const timer = setInterval(poll, POLL_INTERVAL_S * 1000);
    return () => clearInterval(timer);
  }, []);
  return conditions.map(({ kind, says, remedy, age_s }) => html`
    <div key=${kind + says} class="problem bad" role="alert">
      <div>
        <p class="message">${says}${age_s > 0 && `, for ${duration(age_s * 1000)}`}</p>
        <p>${withInlineCode(remedy)}</p>
      </div>
      ${me.may.fleet && html`<a class="button" href="#/nodes">View nodes</a>`}
    </div>`);
}
