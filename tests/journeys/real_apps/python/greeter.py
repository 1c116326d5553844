import os

import gradio

greeter = gradio.Interface(lambda name: f"Hello, {name}", "text", "text", flagging_mode="never")
greeter.launch(server_port=int(os.environ["PORT"]))
