# For .gitlab-ci.yml: each merge request gets a preview, and the button "View app".
#
# FUNKER_PREVIEW_KEY is a variable of the type File: the file of a key for `funker.fleet:preview`.
# Don't protect this variable, but protect the key that deploys production. That isn't enough:
# these jobs can push production's images unless you protect those, too. See README.md.
.funker:
  image: python:3.15-alpine
  # One job at a time. They run in order only with the process mode `oldest_first`: see README.md.
  resource_group: preview-$CI_MERGE_REQUEST_IID
  before_script:
    - apk add --no-cache git docker-cli docker-cli-buildx
    - pip install "$FUNKER_PACKAGE"

deploy-preview:
  extends: .funker
  services: [docker:28-dind]
  rules:
    - if: $CI_PIPELINE_SOURCE == "merge_request_event"
  environment:
    name: preview/$CI_MERGE_REQUEST_IID
    url: https://web-$CI_MERGE_REQUEST_IID.preview.example.com
    on_stop: remove-preview
  variables:
    FUNKER_REGISTRY: $CI_REGISTRY_IMAGE/previews
    DOCKER_HOST: tcp://docker:2376
    DOCKER_TLS_CERTDIR: /certs
    DOCKER_TLS_VERIFY: "1"
    DOCKER_CERT_PATH: /certs/client
  script:
    - echo "$CI_REGISTRY_PASSWORD" | docker login --username "$CI_REGISTRY_USER" --password-stdin "$CI_REGISTRY"
    - funker deploy --key "$FUNKER_PREVIEW_KEY" --environment "$CI_ENVIRONMENT_NAME"

remove-preview:
  extends: .funker
  rules:
    - if: $CI_PIPELINE_SOURCE == "merge_request_event"
      when: manual
      allow_failure: true
  environment:
    name: preview/$CI_MERGE_REQUEST_IID
    action: stop
  variables:
    GIT_STRATEGY: none  # the branch may be gone
  script:
    - funker rm --key "$FUNKER_PREVIEW_KEY" --environment "shop/$CI_ENVIRONMENT_NAME"
