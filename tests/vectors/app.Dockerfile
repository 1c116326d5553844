FROM funker-python AS web
COPY . /app
