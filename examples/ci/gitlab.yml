# .gitlab-ci.yml: deploys the project's functions whenever the default branch changes.
#
# FUNKER_KEY is a variable of the type File: the key file. FUNKER_PACKAGE is where pip finds Funker,
# such as a wheel's address.
#
# Set the resource group's process mode to `oldest_first`, and protect the container repositories:
# see README.md.
deploy:
  image: python:3.15-alpine
  services: [docker:28-dind]
  resource_group: deploy-functions
  environment: production  # lets GitLab skip outdated deployment jobs
  rules:
    - if: $CI_COMMIT_BRANCH == $CI_DEFAULT_BRANCH
  variables:
    FUNKER_REGISTRY: $CI_REGISTRY_IMAGE
    # The engine in the service `docker`, which builds the images.
    DOCKER_HOST: tcp://docker:2376
    DOCKER_TLS_CERTDIR: /certs
    DOCKER_TLS_VERIFY: "1"
    DOCKER_CERT_PATH: /certs/client
  before_script:
    - apk add --no-cache git docker-cli docker-cli-buildx
    - pip install "$FUNKER_PACKAGE"
  script:
    - echo "$CI_REGISTRY_PASSWORD" | docker login --username "$CI_REGISTRY_USER" --password-stdin "$CI_REGISTRY"
    - funker deploy --key "$FUNKER_KEY"
