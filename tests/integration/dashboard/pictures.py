"""Takes the dashboard screenshots in `docs/`: `python -m tests.integration.dashboard.pictures`."""

from __future__ import annotations

from pathlib import Path

from playwright.sync_api import Browser

from tests.browser import launch_chromium
from tests.integration.dashboard import storefront
from tests.integration.dashboard.shop import ORDER, Shop
from tests.integration.local.conftest import TemporaryMachine

DOCS = Path(__file__).resolve().parents[3] / "docs"
#: By the name of the picture: the route, what must be there, and the height in CSS pixels.
PICTURES = {
    "dashboard": ("", ".functions .row", 590),
    "dashboard-function": ("function/price", ".graphs canvas", 945),
    "dashboard-job": ("job/order-17", ".steps li", 640),
}
WEB_APP_PICTURES = {"dashboard-web-app": (f"function/{storefront.NAME}", ".graphs canvas", 1040)}
WIDTH = 1100


def main() -> None:
    with TemporaryMachine() as machine, launch_chromium() as browser:
        shop = Shop(machine)
        # All that the shop does falls into a minute that the graphs don't show yet.
        shop.open(at_full_minute=True)
        storefront.deploy(shop)
        shop.make_traffic()
        shop.deploy("order", ORDER)
        machine.funker.ok("submit", "order", "order=17", "total=950", "--idempotency-key=order-17")
        token = shop.token("ann", "*", "funker.jobs", "funker.fleet")
        take(browser, shop, token, PICTURES)
        storefront.write_history(shop)
        take(browser, shop, token, WEB_APP_PICTURES)


def take(
    browser: Browser, shop: Shop, token: str, pictures: dict[str, tuple[str, str, int]]
) -> None:
    for scheme in ("light", "dark"):
        page = browser.new_page(color_scheme=scheme, device_scale_factor=2)
        page.add_init_script(f"sessionStorage.setItem('funker-key', {token!r})")
        for name, (route, selector, height) in pictures.items():
            page.set_viewport_size({"width": WIDTH, "height": height})
            page.goto(f"{shop.url}/#/{route}")
            page.locator(selector).first.wait_for()
            page.wait_for_load_state("networkidle")
            page.screenshot(path=DOCS / f"{name}-{scheme}.png")
        page.close()


if __name__ == "__main__":
    main()
