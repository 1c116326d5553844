"""Deploys a finished spec, without the build that a deploy begins with."""

from funker.deploy.deployer import Plan
from funker.project.reader import DesiredFunction
from funker.spec import FunctionConfig
from funker.spec.versions import NO_DEPLOY_INFO


def deploy_spec(deployer, spec, config=None):
    return deployer.apply(plan_for(deployer, spec, config))


def plan_for(deployer, spec, config=None):
    """`config` has the options for the deploy's checks."""
    config = config or FunctionConfig(name=spec.name, image=spec.image)
    function = DesiredFunction(spec.name, config, {})
    return Plan(function, spec, NO_DEPLOY_INFO, deployer.decide(spec, config))
