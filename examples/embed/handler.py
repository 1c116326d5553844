from pathlib import Path
from typing import Annotated

import numpy
import onnxruntime
import tokenizers
from pydantic import Field

import funker

MODEL = Path(__file__).parent / "model"

options = onnxruntime.SessionOptions()
options.intra_op_num_threads = 1
session = onnxruntime.InferenceSession(MODEL / "onnx/model.onnx", options)
tokenizers.set_max_threads(1)
settings = tokenizers.Tokenizer.from_file(str(MODEL / "tokenizer.json"))
settings.padding = None  # the file's own setting pads each text to 128 tokens
settings.truncation = tokenizers.Truncation(256)
tokenizer = settings.compile()


def embed(text):
    ids = numpy.array([tokenizer.encode(text).ids])
    inputs = {
        "input_ids": ids,
        "attention_mask": numpy.ones_like(ids),
        "token_type_ids": numpy.zeros_like(ids),
    }
    vector = session.run(None, inputs)[0][0].sum(axis=0)
    return (vector / numpy.linalg.norm(vector)).astype("<f4").tobytes()


@funker.typed
def handle(texts: Annotated[list[str], Field(min_length=1, max_length=64)]) -> bytes:
    """Return a unit vector of 384 little-endian float32 values for each text."""
    return b"".join(map(embed, texts))
