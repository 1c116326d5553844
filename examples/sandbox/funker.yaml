isolation: process
internet: false
timeout: 30s
env: {OPENBLAS_NUM_THREADS: "1"}
