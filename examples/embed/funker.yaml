isolation: none
slots: 1
scale: {min: 0, max: 2}
env: {OMP_NUM_THREADS: "1", OPENBLAS_NUM_THREADS: "1"}
