ARG BASE
FROM ${BASE}
RUN python3 -m pip install --no-cache-dir starlette uvicorn websockets
WORKDIR /shop
COPY . .
EXPOSE 3000
ENTRYPOINT []
CMD ["python3", "-m", "uvicorn", "shop:app", "--host", "0.0.0.0", "--port", "3000"]
