"""A NiceGUI counter. Each page's state lives in the server that has rendered the page."""

import os

from nicegui import ui


@ui.page("/")
def counter():
    ui.label(str(os.getpid())).classes("server")
    count = ui.label("0").classes("count")
    ui.button("Add", on_click=lambda: count.set_text(str(int(count.text) + 1)))


ui.run(host="127.0.0.1", port=int(os.environ["PORT"]), reload=False, show=False)
