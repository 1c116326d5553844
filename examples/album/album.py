"""Makes thumbnails of many photos, in parallel on all nodes."""

# /// script
# dependencies = ["pillow==13.0.0"]
# ///

import io
from pathlib import PurePath

from PIL import Image, ImageOps

import funker


@funker.function(isolation="process", preload=True, idempotent=True, retries=2)
def shrink(photo: funker.File, width: int = 200) -> funker.File:
    with Image.open(photo) as opened:
        # Cameras don't rotate a picture, but store its orientation.
        upright = ImageOps.exif_transpose(opened).convert("RGB")
    upright.thumbnail((width, upright.height))
    jpeg = io.BytesIO()
    upright.save(jpeg, format="JPEG")
    return funker.File(jpeg.getvalue(), name=f"{PurePath(photo.name).stem}-{width}.jpg")


@funker.function(isolation="process", timeout="1h", workflow=True)
def album(photos: list[funker.File]) -> list[funker.File]:
    return shrink.submit_many({"photo": photo} for photo in photos).results()
